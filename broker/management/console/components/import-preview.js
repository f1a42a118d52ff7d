// Shows what an import would do, and starts it.

import { request } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { html, useState } from "../lib/vendor.js";
import { Button } from "./button.js";
import { confirmAction } from "./dialog.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { badge } from "./values.js";

/** Each outcome's label and tone. */
const OUTCOMES = /** @type {const} */ ({
  invalid: ["Invalid", "bad"],
  refused: ["Refused", "bad"],
  differs: ["Kept as it is", "warn"],
  discards: ["Loses messages", "bad"],
  deleted: ["Deleted", "warn"],
  changed: ["Changed", "accent"],
  created: ["Created", "good"],
  ignored: ["No effect", ""],
  unchanged: ["Unchanged", ""],
});

/** @typedef {keyof typeof OUTCOMES} Outcome */
/** @typedef {{outcome: Outcome, subject: string, detail: string}} Entry */
/** @typedef {{counts: Partial<Record<Outcome, number>>, entries: Entry[]}} Preview */

/**
 * The API quotes a policy's keys and values as Erlang terms, like RabbitMQ.
 * @param {string} reason
 */
const plain = (reason) => reason.replace(/\{<<("[^"]*")>>,/g, "{$1: ").replace(/<<("[^"]*")>>/g, "$1");

/** @type {import("./table.js").Column<Entry>[]} */
const COLUMNS = [
  {
    label: "Entry",
    cell: (it) => html`<div class="import-entry">${it.subject}<small>${plain(it.detail)}</small></div>`,
  },
  { label: "Would be", cell: ({ outcome }) => badge(OUTCOMES[outcome][0], OUTCOMES[outcome][1]) },
];

/**
 * @param {{preview: Preview, file: File, target: string, onImport: () => void}} props `onImport` is also called after
 *   a failure, which may have imported some entries.
 */
export function ImportPreview({ preview: { counts, entries }, file, target, onImport }) {
  const [chosen, setChosen] = useState(/** @type {Outcome | null} */ (null));
  const { invalid = 0, refused = 0, discards = 0, deleted = 0, changed = 0, created = 0 } = counts;
  const outcomes = /** @type {Outcome[]} */ (Object.keys(OUTCOMES)).filter((outcome) => counts[outcome]);
  const shown = chosen ? [chosen] : outcomes;
  const rows = entries.filter(({ outcome }) => shown.includes(outcome));
  const omitted = shown.reduce((sum, outcome) => sum + (counts[outcome] ?? 0), 0) - rows.length;
  const effects = `${count(created)} created, ${count(changed)} changed, ${count(deleted)} deleted and ${count(refused)} refused`;
  const losses = discards ? ` ${plural(discards, "queue")} would lose messages.` : "";
  const ask = () =>
    confirmAction({
      title: "Import definitions",
      text: `Import ${file.name}? The preview has ${effects}.${losses} An import cannot be undone.`,
      action: "Import",
      run: () => request("POST", target, { body: file }).finally(onImport),
      done: `Imported ${file.name}.`,
    });
  const obstacle = invalid
    ? html`<p class="callout bad">Correct the invalid entries, and choose the file again.</p>`
    : created + changed + deleted === 0 && html`<p class="callout">There is nothing left to import from this file.</p>`;
  /** @param {Outcome | null} outcome */
  const tab = (outcome) => html`<button type="button" aria-current=${outcome === chosen}
    onClick=${() => setChosen(outcome)}>${outcome ? `${OUTCOMES[outcome][0]} ${count(counts[outcome])}` : "All"}</button>`;
  return html`<${Card} title="Preview of ${file.name}"
    actions=${!obstacle && html`<${Button} kind="primary" onClick=${ask}>Import<//>`}>
    ${obstacle}
    <div class="tabs import-tabs">${[null, ...outcomes].map(tab)}</div>
    <${Table} label="Preview" columns=${COLUMNS} rows=${rows} empty="The file has no entries."
      rowKey=${(/** @type {Entry} */ entry) => entries.indexOf(entry)} />
    ${omitted > 0 && html`<p class="empty">${plural(omitted, "more entry is", "more entries are")} not listed.</p>`}
  <//>`;
}
