// The list of channels.

import { CHANNEL_FIGURES, clientLink, useClientList } from "../components/clients.js";
import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { identity } from "../components/polled-table.js";
import { nameText } from "../components/values.js";
import { VhostSelector } from "../components/vhosts.js";
import { html } from "../lib/vendor.js";

/** @type {typeof CHANNEL_FIGURES} */
const COLUMNS = [
  {
    label: "Name",
    sort: "name",
    cell: ({ name, client_name }) => html`${clientLink("channel", name)}<small class="name">${client_name}</small>`,
  },
  { label: "User", sort: "user", cell: ({ user }) => nameText(user) },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  ...CHANNEL_FIGURES,
];

export function ChannelsPage() {
  return html`<${PageHeader} title="Channels" />
    <${PagedList} target=${useClientList("channels")} noun="channels" nameLabel="name or client" columns=${COLUMNS}
      rowKey=${identity}><${VhostSelector} /><//>`;
}
