// One connection: its client, channels, consumers and AMQP 1.0 links.

import {
  CHANNEL_FIGURES,
  clientLink,
  clientName,
  closeButton,
  connectionState,
  consumerCard,
  tableCard,
  textOf,
} from "../components/clients.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { identity } from "../components/polled-table.js";
import { facts, flagBadges, nameText } from "../components/values.js";
import { hasStatus, path } from "../lib/api.js";
import { bytes, count, dateTime } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/** @import { Fields } from "../lib/types.js" */

/**
 * @typedef {import("../lib/types.js").Connection & {protocol: string, host: string, auth_mechanism: string,
 *   peer_cert_subject: string | null, timeout: number, frame_max: number, channel_max: number, session: string | null,
 *   set?: string, consumer_details?: import("../components/clients.js").Subscription[]}} Connection
 */

const CLOSED = "This connection is closed. A client that has reconnected is listed under a new name.";

/** @type {typeof CHANNEL_FIGURES} */
const CHANNEL_COLUMNS = [
  { label: "Channel", sort: "number", cell: ({ name, number }) => clientLink("channel", name, `Channel ${number}`) },
  ...CHANNEL_FIGURES,
];

/** @type {import("../components/table.js").Column<Fields>[]} */
const LINK_COLUMNS = ["Name", "Role", "Address", "Selector"].map((label) => ({
  label,
  cell: (link) => nameText(textOf(link, label.toLowerCase())),
}));

/** @param {Fields} properties */
function propertyList(properties) {
  /** @param {unknown} value */
  const show = (value) =>
    typeof value === "string" ? nameText(value) : html`<div class="fields">${JSON.stringify(value, null, 2)}</div>`;
  return facts(Object.fromEntries(Object.entries(properties).map(([key, value]) => [key, show(value)])));
}

/** @param {Connection} connection */
function details(connection) {
  const { name, links, set, timeout, peer_cert_subject: certificate } = connection;
  const settings = facts({
    State: connectionState(connection),
    User: nameText(connection.user),
    "Virtual host": nameText(connection.vhost),
    Protocol: html`<span>${links ? "AMQP 1.0" : connection.protocol}</span>${flagBadges({ TLS: connection.ssl })}`,
    Login: nameText([connection.auth_mechanism, certificate].filter(Boolean).join(", ")),
    Connected: dateTime(connection.connected_at),
    Node: nameText(connection.host),
    ...(set && { Set: nameText(set) }),
    Session: nameText(connection.session),
    Heartbeat: timeout ? `${timeout} s` : "off",
    "Frame limit": bytes(connection.frame_max),
    "Channel limit": count(connection.channel_max),
  });
  return html`<div class="columns">
      <${Card} title="Details">${settings}<//>
      <${Card} title="Client properties">${propertyList(connection.client_properties ?? {})}<//>
    </div>
    ${links && tableCard("AMQP 1.0 links", LINK_COLUMNS, links)}
    ${connection.consumer_details && consumerCard(connection.consumer_details)}
    <${PagedList} target=${path`connections/${name}/channels`} noun="channels" named=${false}
      columns=${CHANNEL_COLUMNS} rowKey=${identity}><h2>Channels</h2><//>`;
}

/** @param {{name: string}} props */
export function ConnectionPage({ name }) {
  /** @type {import("../lib/poll.js").Polled<Connection>} */
  const { data, error, cause } = usePoll(path`connections/${name || "-"}`);
  const client = data && clientName(data);
  return html`<${PageHeader} title=${name} parent=${{ page: "connections", label: "Connections" }}
      subtitle=${client && html`Connection of ${nameText(client)}`}>
      ${data && closeButton(data, "danger")}
    <//>
    ${data ? details(data) : html`<${Pending} error=${hasStatus(cause, 404) ? CLOSED : error} />`}`;
}
