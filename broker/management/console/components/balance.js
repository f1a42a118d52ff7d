// What a queue, an exchange or a virtual host holds, and where its messages have gone.

import { count, plural } from "../lib/format.js";
import { html } from "../lib/vendor.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { badge } from "./values.js";

/** @import { Balance, Contents } from "../lib/types.js" */

/** @typedef {{label: string, messages: number, outcome?: string}} Row */

const WAITING = /** @type {const} */ ({
  dead_letters: "dead letter",
  delayed: "delayed message",
  prepared: "prepared message",
});

/** @type {Record<string, string>} */
const REASONS = {
  acknowledged: "Acknowledged",
  moved: "Moved",
  pulled: "Pulled to another fragment",
  released: "Released when due",
  rejected: "Rejected",
  expired: "Expired",
  maxlen: "Over the length limit",
  delivery_limit: "At the delivery limit",
  duplicate: "Duplicate dead letters",
  purged: "Purged",
  retention: "Removed by retention",
  given_up: "Damaged and given up",
  not_replicated: "Not replicated",
  unroutable: "Unroutable when due",
};

/** @type {Record<string, "good" | "accent" | "warn" | "bad">} */
const TONES = { consumed: "good", forwarded: "accent", discarded: "warn", lost: "bad" };

/** @type {import("./table.js").Column<Row>[]} */
const COLUMNS = [
  { label: "Messages", cell: ({ label }) => label },
  { label: "Outcome", cell: ({ outcome }) => outcome && badge(outcome, TONES[outcome]) },
  { label: "Count", kind: "number", cell: ({ messages }) => count(messages) },
];

/**
 * All messages that a deletion destroys.
 * @param {Contents | undefined} contents Absent in the answer of an earlier release.
 * @param {number} listed The count to show then.
 */
export function contentsText(contents, listed) {
  const kinds = /** @type {(keyof typeof WAITING)[]} */ (Object.keys(WAITING)).flatMap((kind) =>
    contents?.[kind] ? plural(contents[kind], WAITING[kind]) : [],
  );
  const total = plural(contents?.messages ?? listed, "message");
  return kinds.length ? `${total} (including ${kinds.join(" and ")})` : total;
}

/** @param {{balance: Balance}} props */
export function MessageBalance({ balance: { inherited, entered, held, left } }) {
  const departures = Object.entries(left).flatMap(([outcome, reasons]) =>
    Object.entries(reasons).map(([reason, messages]) => ({ label: REASONS[reason] ?? reason, outcome, messages })),
  );
  /** @type {Row[]} */
  const rows = [
    { label: "Inherited by this primary", messages: inherited },
    { label: "Entered since", messages: entered },
    ...departures,
    { label: "Held now", messages: held },
  ];
  return html`<${Card} title="Message balance">
    <${Table} label="Message balance" columns=${COLUMNS} rows=${rows} empty=""
      rowKey=${(/** @type {Row} */ { label, outcome }) => `${outcome} ${label}`} />
  <//>`;
}
