// One exchange: its settings, delayed messages and bindings.

import { MessageBalance } from "../components/balance.js";
import { Bindings } from "../components/bindings.js";
import { Button } from "../components/button.js";
import { confirmAction, openDialog } from "../components/dialog.js";
import { Card, Figures, PageHeader, Pending } from "../components/page.js";
import { facts, fieldList, flagBadges, nameText } from "../components/values.js";
import { PublishDialog } from "../dialogs/publish.js";
import { TraceDialog } from "../dialogs/trace.js";
import { hasStatus, path, request } from "../lib/api.js";
import { count, exchangeName, plural } from "../lib/format.js";
import { usePermissions } from "../lib/permissions.js";
import { usePoll } from "../lib/poll.js";
import { navigate } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @typedef {{exchange: import("../lib/types.js").Exchange, target: string}} Props */

/** @param {Props} props */
function Actions({ exchange, target }) {
  const { vhost, name, type, internal, messages_delayed } = exchange;
  const may = usePermissions(vhost, "exchange", name);
  const trace = () => openDialog(TraceDialog, { vhost, name });
  const publish = () => openDialog(PublishDialog, { vhost, exchange: name, delayed: type === "x-delayed-message" });
  const held = exchange.contents?.messages ?? messages_delayed;
  const contents = held ? `, its bindings and its ${plural(held, "delayed message")}` : " and its bindings";
  const purge = () =>
    confirmAction({
      title: "Purge exchange",
      text: html`Permanently delete all delayed messages in ${nameText(name)}? It has ${count(messages_delayed)} now.`,
      action: "Purge",
      run: () => request("DELETE", `${target}/delayed`),
      done: `Purged the exchange ${name}.`,
    });
  const remove = () =>
    confirmAction({
      title: "Delete exchange",
      text: html`Permanently delete ${nameText(name)}${contents}?`,
      action: "Delete",
      run: () => request("DELETE", target).then(() => navigate("exchanges")),
      done: `Deleted the exchange ${name}.`,
    });
  const builtIn = name === "" || name.startsWith("amq.");
  return html`${may.write && html`<${Button} onClick=${trace}>Trace a route<//>`}
    ${may.write && !internal && html`<${Button} onClick=${publish}>Publish<//>`}
    ${may.read && messages_delayed !== undefined && html`<${Button} kind="danger" onClick=${purge}>Purge<//>`}
    ${may.configure && !builtIn && html`<${Button} kind="danger" onClick=${remove}>Delete<//>`}`;
}

/** @param {Props} props */
function Details({ exchange, target }) {
  const { vhost, name, durable, auto_delete, internal, messages_delayed } = exchange;
  const settings = facts({
    Type: html`<span>${exchange.type}</span>
      ${flagBadges({ durable, transient: !durable, "auto-delete": auto_delete, internal })}`,
    Arguments: fieldList(exchange.arguments),
    Policy: nameText(exchange.policy),
  });
  const bindings = html`<${Bindings} title="Outgoing bindings" target="${target}/bindings/source"
    add=${{ vhost, source: name }} />
    <${Bindings} title="Incoming bindings" target="${target}/bindings/destination" />`;
  const implicit = html`<p class="muted">The default exchange routes each message to the queue
    that its routing key names.</p>`;
  const delayed = html`<${Figures} items=${{ "Delayed messages": count(messages_delayed) }} />`;
  return html`${messages_delayed !== undefined && delayed}
    ${exchange.message_balance && html`<${MessageBalance} balance=${exchange.message_balance} />`}
    <${Card} title="Settings">${settings}<//>
    ${name === "" ? implicit : bindings}`;
}

/** @param {{vhost: string, name: string}} props */
export function ExchangePage({ vhost, name }) {
  const target = path`exchanges/${vhost}/${name || "amq.default"}`;
  /** @type {import("../lib/poll.js").Polled<Props["exchange"]>} */
  const { data, error, cause } = usePoll(target);
  const pending = html`<${Pending} error=${hasStatus(cause, 404) ? "This exchange does not exist." : error} />`;
  return html`<${PageHeader} title=${exchangeName(name)} parent=${{ page: "exchanges", label: "Exchanges" }}
      subtitle=${html`Exchange in the virtual host ${nameText(vhost)}`}>
      ${data && html`<${Actions} exchange=${data} target=${target} />`}
    <//>
    ${data ? html`<${Details} exchange=${data} target=${target} />` : pending}`;
}
