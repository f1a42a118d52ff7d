// Remote standbys with their lag, and running, recent and scheduled backups.

import { elapsed } from "../components/failovers.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { observerState } from "../components/replicas.js";
import { Table } from "../components/table.js";
import { badge, nameText } from "../components/values.js";
import { bytes, count, dateTime } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/** @import { Column } from "../components/table.js" */
/** @import { Content, Observer } from "../lib/types.js" */

/**
 * @typedef {Observer & {lag_records: number}} Standby
 * @typedef {{user: string, started_at: number, duration_ms: number | null, bytes: number,
 *   outcome: keyof typeof OUTCOMES, error: string | null}} Backup
 * @typedef {{last_success: string | null, last_scheduled: string | null, running: boolean,
 *   problem: string | null}} Schedule
 * @typedef {{standbys: Standby[], backups: Backup[], schedules: Schedule[], incomplete: string[]}} Report
 */

const OUTCOMES = /** @type {const} */ ({
  running: ["Running", "accent"],
  sent: ["Sent", "good"],
  failed: ["Failed", "bad"],
  unknown: ["Unknown", "warn"],
});

/** @type {(outcome: keyof typeof OUTCOMES, error: string | null) => Content} */
function outcomeText(outcome, error) {
  const [label, tone] = OUTCOMES[outcome] ?? OUTCOMES.unknown;
  return html`${badge(label, tone)} <span class="sentence">${error}</span>`;
}

/** @param {Schedule} schedule */
function scheduleState({ running, problem }) {
  if (problem !== null) return outcomeText("failed", problem);
  return running ? outcomeText("running", null) : badge("Waiting");
}

/** @param {string | null} text */
const timestamp = (text) => dateTime(text ? Date.parse(text) : null);

/** @type {Column<Standby>[]} */
const STANDBYS = [
  { label: "Name", cell: ({ name }) => nameText(name) },
  { label: "State", cell: (standby) => badge(...observerState(standby)) },
  { label: "Lag", kind: "number", cell: ({ lag_seconds }) => elapsed(Math.round(lag_seconds * 1000)) },
  { label: "Records behind", kind: "number", cell: ({ lag_records }) => count(lag_records) },
  { label: "Data behind", kind: "number", cell: ({ lag_bytes }) => bytes(lag_bytes) },
];

/** @type {Column<Backup>[]} */
const BACKUPS = [
  { label: "Started", cell: ({ started_at }) => dateTime(started_at) },
  { label: "Outcome", cell: ({ outcome, error }) => outcomeText(outcome, error) },
  { label: "Requested by", cell: ({ user }) => nameText(user) },
  { label: "Size", kind: "number", cell: (backup) => bytes(backup.bytes) },
  { label: "Duration", kind: "number", cell: ({ duration_ms }) => elapsed(duration_ms) },
];

/** @type {Column<Schedule>[]} */
const SCHEDULES = [
  { label: "State", cell: scheduleState },
  { label: "Last success", cell: ({ last_success }) => timestamp(last_success) },
  { label: "Last scheduled", cell: ({ last_scheduled }) => timestamp(last_scheduled) },
];

/** @type {Column<{set: string}>} */
const SET = { label: "Set", cell: ({ set }) => nameText(set) };

/** @param {{title: string, columns: unknown[], rows: {set?: string}[], empty: string, note?: string}} props */
function List({ title, columns, rows, empty, note }) {
  return html`<${Card} title=${title}>
    <${Table} label=${title} columns=${rows[0]?.set ? [...columns, SET] : columns} rows=${rows} empty=${empty}
      rowKey=${(/** @type {object} */ row) => rows.indexOf(row)} />
    ${note && rows.length > 0 && html`<p class="muted footnote">${note}</p>`}
  <//>`;
}

/** @param {Report} report */
function lists({ standbys, backups, schedules, incomplete }) {
  const gaps = html`<p class="callout warn"><strong>Incomplete</strong><span>${incomplete.join(" ")}</span></p>`;
  return html`${incomplete.length > 0 && gaps}
    <${List} title="Remote standbys" columns=${STANDBYS} rows=${standbys}
      empty="No standby has connected to this primary within the last hour."
      note="An emergency promotion loses the messages that were confirmed during the lag." />
    <${List} title="Running and recent backups" columns=${BACKUPS} rows=${backups}
      empty="The running brokers know of no backup."
      note="Sent means that the broker sent the whole file. It does not learn whether the file was stored." />
    <${List} title="Scheduled backups" columns=${SCHEDULES} rows=${schedules}
      empty="No operator has reported a backup schedule." />`;
}

export function StandbysPage() {
  /** @type {import("../lib/poll.js").Polled<Report>} */
  const { data, error } = usePoll("understudy/standbys");
  return html`<${PageHeader} title="Standbys and backups" subtitle="Copies of the data outside this cluster" />
    ${data ? lists(data) : html`<${Pending} error=${error} />`}`;
}
