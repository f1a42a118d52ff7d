// A queue's waiting retries and blocked ordering keys.

import { path, request } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { html } from "../lib/vendor.js";
import { Button } from "./button.js";
import { FormDialog, openDialog } from "./dialog.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { nameText } from "./values.js";

/** @import { BlockedKey, Ordering, Queue } from "../lib/types.js" */

/** @type {import("./table.js").Column<BlockedKey>[]} */
const COLUMNS = [
  { label: "Key", cell: ({ key }) => nameText(key) },
  { label: "Waits for", cell: ({ behind }) => (behind === "retry" ? "A retry or a transaction" : "A consumer") },
  { label: "Messages", kind: "number", cell: ({ messages }) => count(messages) },
];

/** @param {{ordering: Ordering}} props */
export function BlockedKeys({ ordering: { blocked_keys, blocked_key_count } }) {
  const isCut = blocked_key_count > blocked_keys.length;
  const title = `Blocked ordering keys${isCut ? ` (the largest of ${count(blocked_key_count)})` : ""}`;
  return html`<${Card} title=${title}>
    <${Table} label="Blocked ordering keys" columns=${COLUMNS} rows=${blocked_keys}
      rowKey=${(/** @type {BlockedKey} */ { key }) => key} empty="No message waits for an earlier one with its key." />
  <//>`;
}

/** @param {{queue: Queue}} props */
export function RetryButton({ queue: { vhost, name, messages_delayed = 0 } }) {
  const onSubmit = () =>
    request("PUT", path`queues/${vhost}/${name}/retry`).then(() => `Ended the delays in the queue ${name}.`);
  const children = html`<p>${plural(messages_delayed, "message")} in ${nameText(name)} will be delivered again without
    further delay. Another failure counts towards the delivery limit.</p>`;
  const dialog = { title: "Retry now", action: "Retry", onSubmit, children };
  return html`<${Button} onClick=${() => openDialog(FormDialog, dialog)}>Retry now<//>`;
}
