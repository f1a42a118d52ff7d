// The changes of primary, with their reason and duration.

import { dateTime, duration } from "../lib/format.js";
import { html } from "../lib/vendor.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { nameText } from "./values.js";

/** @typedef {import("../lib/types.js").Failover & {message?: string | null, duration_ms?: number | null}} Change */

const MAX_SHOWN = 10;

/** @type {(ms?: number | null) => string} */
export function elapsed(ms) {
  if (typeof ms !== "number") return duration(null);
  if (ms < 1000) return `${ms} ms`;
  return ms < 120_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms / 1000);
}

/** @type {import("./table.js").Column<Change>[]} */
const COLUMNS = [
  { label: "Time", cell: ({ at }) => dateTime(at) },
  { label: "Reason", cell: ({ message }) => html`<span class="sentence">${message ?? "Not recorded"}</span>` },
  { label: "From", cell: ({ previous }) => nameText(previous) },
  { label: "To", cell: ({ primary }) => nameText(primary) },
  { label: "Duration", kind: "number", cell: ({ duration_ms }) => elapsed(duration_ms) },
  { label: "Epoch", kind: "number", cell: ({ epoch }) => epoch },
];

/** @param {{failovers: Change[]}} props */
export function Failovers({ failovers }) {
  return html`<${Card} title="Recent failovers and switchovers">
    <${Table} label="Changes of primary" columns=${COLUMNS} rows=${failovers.slice(0, MAX_SHOWN)}
      rowKey=${(/** @type {Change} */ { epoch }) => epoch} empty="No change of primary is recorded." />
  <//>`;
}
