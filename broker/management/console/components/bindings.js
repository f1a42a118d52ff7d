// The bindings of a queue or an exchange.

import { BindDialog } from "../dialogs/bind.js";
import { path, request } from "../lib/api.js";
import { count, exchangeName } from "../lib/format.js";
import { useCoverage, usePermissions } from "../lib/permissions.js";
import { usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/vendor.js";
import { Button } from "./button.js";
import { confirmAction, openDialog } from "./dialog.js";
import { Card, Pending } from "./page.js";
import { Table } from "./table.js";
import { codeText, fieldList, nameText, objectLink } from "./values.js";

/** @import { Binding, Content } from "../lib/types.js" */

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
];

/** @typedef {{vhost: string, need: "read" | "write", kind: "queue" | "exchange", name: string}} End */

/** @param {End & {children: Content}} props */
function IfPermitted({ vhost, need, kind, name, children }) {
  return usePermissions(vhost, kind, name)[need] && children;
}

/**
 * Binding and unbinding need read on the source and write on the destination. The result shows a button only if the
 * user has both. An end without a name needs the permission on any object.
 * @returns {(ends: Partial<Binding> & {vhost: string}, button: Content) => Content}
 */
function useBindingGuard() {
  const coverage = useCoverage();
  /** @type {(end: End, content: Content) => Content} */
  function guard(end, content) {
    const covered = coverage(end.need, end.vhost);
    if (covered === "none" || !content) return false;
    return covered === "all" || !end.name ? content : html`<${IfPermitted} ...${end}>${content}<//>`;
  }
  return ({ vhost, source = "", destination = "", destination_type: kind = "queue" }, button) =>
    guard(
      { vhost, need: "read", kind: "exchange", name: source },
      guard({ vhost, need: "write", kind, name: destination }, button),
    );
}

/** @param {{title: string, target: string, add?: Parameters<typeof BindDialog>[0]}} props */
export function Bindings({ title, target, add }) {
  /** @type {import("../lib/poll.js").Polled<Binding[]>} */
  const { data, error } = usePoll(target, 10_000);
  const [limit, setLimit] = useState(STEP);
  const guard = useBindingGuard();
  /** @type {typeof COLUMNS} */
  const columns = [
    ...COLUMNS,
    { label: "Actions", kind: "actions", cell: (row) => row.source !== "" && guard(row, unbindButton(row)) },
  ];
  const hidden = (data?.length ?? 0) - limit;
  const table = html`<${Table} label=${title} columns=${columns} rows=${data?.slice(0, limit)} rowKey=${bindingPath}
    empty="There are no bindings." />`;
  const more = html`<div class="toolbar">
    <${Button} onClick=${() => setLimit(limit + STEP)}>Show more (${count(hidden)} hidden)<//>
  </div>`;
  const addButton = add && html`<${Button} onClick=${() => openDialog(BindDialog, add)}>Add binding<//>`;
  return html`<${Card} title=${title} actions=${add && guard({ ...add, destination: add.queue }, addButton)}>
    ${data ? table : html`<${Pending} error=${error} />`}${hidden > 0 && more}
  <//>`;
}
