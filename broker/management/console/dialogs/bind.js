// Binds a queue or an exchange to an exchange.

import { ArgumentsField } from "../components/arguments.js";
import { FormDialog } from "../components/dialog.js";
import { Field, parseObject, Select } from "../components/form.js";
import { path, request } from "../lib/api.js";
import { BINDING } from "../lib/arguments.js";
import { html } from "../lib/vendor.js";

/**
 * The form asks for the end that is not given.
 * @param {{vhost: string, source?: string, queue?: string}} props
 */
export function BindDialog({ vhost, source, queue }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ from = source ?? "", kind = "queue", to = queue ?? "", key, args }) {
    const body = { routing_key: key, arguments: parseObject("Arguments", args) };
    await request("POST", path`bindings/${vhost}/e/${from}/${kind[0]}/${to}`, { body });
    return "Added the binding.";
  }
  const askSource = html`<${Field} label="From exchange" name="from" required />`;
  const askDestination = html`<${Select} label="Destination type" name="kind" options=${["queue", "exchange"]} />
    <${Field} label="Destination name" name="to" required />`;
  return html`<${FormDialog} title="Add binding" action="Bind" onSubmit=${onSubmit}>
    ${source === undefined ? askSource : askDestination}
    <${Field} label="Routing key" name="key"
      hint="At a topic exchange, * matches one word and # any number. At a consistent-hash exchange, it is the weight." />
    <${ArgumentsField} known=${BINDING}
      hint='Optional JSON object. At a headers exchange, the headers to match, such as {"region": "eu"}.' />
  <//>`;
}
