// The list of client connections.

import { clientLink, clientName, closeButton, connectionState, textOf, useClientList } from "../components/clients.js";
import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { identity } from "../components/polled-table.js";
import { flagBadges, nameText } from "../components/values.js";
import { VhostSelector } from "../components/vhosts.js";
import { count, duration } from "../lib/format.js";
import { html } from "../lib/vendor.js";

/** @import { Connection } from "../lib/types.js" */

/** @param {Connection} connection */
function clientCell(connection) {
  const name = clientName(connection);
  const library = textOf(connection.client_properties ?? {}, "product", "version");
  return html`${nameText(name || library)}${name && html`<small class="name">${library}</small>`}`;
}

/** @type {import("../components/table.js").Column<Connection>[]} */
const COLUMNS = [
  {
    label: "Name",
    sort: "name",
    cell: ({ name, ssl, links }) => [clientLink("connection", name), flagBadges({ TLS: ssl, "AMQP 1.0": links })],
  },
  { label: "Client", cell: clientCell },
  { label: "User", sort: "user", cell: ({ user }) => nameText(user) },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  { label: "State", sort: "state", cell: connectionState },
  { label: "Channels", sort: "channels", kind: "number", cell: ({ channels }) => count(channels) },
  {
    label: "Age",
    kind: "number",
    cell: ({ connected_at }) => duration(connected_at && (Date.now() - connected_at) / 1000),
  },
  { label: "Actions", kind: "actions", cell: (connection) => closeButton(connection, "small danger") },
];

export function ConnectionsPage() {
  return html`<${PageHeader} title="Connections" />
    <${PagedList} target=${useClientList("connections")} noun="connections" nameLabel="name or client"
      columns=${COLUMNS} rowKey=${identity}><${VhostSelector} /><//>`;
}
