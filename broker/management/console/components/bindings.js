// The bindings of a queue or an exchange.

import { BindDialog } from "../dialogs/bind.js";
import { path, request } from "../lib/api.js";
import { count, exchangeName } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/vendor.js";
import { Button } from "./button.js";
import { confirmAction, openDialog } from "./dialog.js";
import { Card, Pending } from "./page.js";
import { Table } from "./table.js";
import { codeText, fieldList, nameText, objectLink } from "./values.js";

/** @import { Binding } from "../lib/types.js" */

const STEP = 100;

/** @param {Binding} binding */
function bindingPath({ vhost, source, destination_type, destination, properties_key }) {
  return path`bindings/${vhost}/e/${source}/${destination_type[0]}/${destination}/${properties_key}`;
}

/** @param {Binding} binding */
function unbindButton(binding) {
  const { source, destination, routing_key } = binding;
  const ask = () =>
    confirmAction({
      title: "Remove binding",
      text: html`Remove the binding from ${nameText(source)} to ${nameText(destination)} with the
        key ${codeText(routing_key)}?`,
      action: "Unbind",
      run: () => request("DELETE", bindingPath(binding)),
      done: "Removed the binding.",
    });
  return html`<${Button} kind="small danger" label="Unbind ${destination} from ${exchangeName(source)}"
    onClick=${ask}>Unbind<//>`;
}

/** @type {import("./table.js").Column<Binding>[]} */
const COLUMNS = [
  { label: "From", cell: ({ vhost, source }) => objectLink("exchange", vhost, source) },
  { label: "To", cell: (row) => objectLink(row.destination_type, row.vhost, row.destination) },
  { label: "Destination type", cell: (row) => row.destination_type },
  { label: "Routing key", cell: (row) => codeText(row.routing_key) },
  { label: "Arguments", cell: (row) => fieldList(row.arguments) },
  { label: "Actions", kind: "actions", cell: (row) => row.source !== "" && unbindButton(row) },
];

/** @param {{title: string, target: string, add?: Parameters<typeof BindDialog>[0]}} props */
export function Bindings({ title, target, add }) {
  /** @type {import("../lib/poll.js").Polled<Binding[]>} */
  const { data, error } = usePoll(target, 10_000);
  const [limit, setLimit] = useState(STEP);
  const hidden = (data?.length ?? 0) - limit;
  const table = html`<${Table} label=${title} columns=${COLUMNS} rows=${data?.slice(0, limit)} rowKey=${bindingPath}
    empty="There are no bindings." />`;
  const more = html`<div class="toolbar">
    <${Button} onClick=${() => setLimit(limit + STEP)}>Show more (${count(hidden)} hidden)<//>
  </div>`;
  const addButton = add && html`<${Button} onClick=${() => openDialog(BindDialog, add)}>Add binding<//>`;
  return html`<${Card} title=${title} actions=${addButton}>
    ${data ? table : html`<${Pending} error=${error} />`}${hidden > 0 && more}
  <//>`;
}
