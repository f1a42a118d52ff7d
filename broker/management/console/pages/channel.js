// One channel: its unsettled messages, settings and consumers.

import { channelMode, clientLink, consumerCard, prefetchText } from "../components/clients.js";
import { Card, Figures, PageHeader, Pending } from "../components/page.js";
import { facts, nameText } from "../components/values.js";
import { hasStatus, path } from "../lib/api.js";
import { count } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/** @import { Channel } from "../components/clients.js" */

/** @param {Channel} channel */
function details(channel) {
  const figures = {
    Unacknowledged: count(channel.messages_unacknowledged),
    Unconfirmed: count(channel.messages_unconfirmed),
    "Uncommitted publishes": count(channel.messages_uncommitted),
    "Uncommitted acks": count(channel.acks_uncommitted),
  };
  const settings = facts({
    Connection: clientLink("connection", channel.connection_details.name),
    Client: nameText(channel.client_name),
    User: nameText(channel.user),
    "Virtual host": nameText(channel.vhost),
    Mode: channelMode(channel),
    "Consumer prefetch": prefetchText(channel.prefetch_count),
    "Channel prefetch": prefetchText(channel.global_prefetch_count),
  });
  return html`<${Figures} items=${figures} />
    <${Card} title="Details">${settings}<//>
    ${consumerCard(channel.consumer_details ?? [])}`;
}

/** @param {{name: string}} props */
export function ChannelPage({ name }) {
  /** @type {import("../lib/poll.js").Polled<Channel>} */
  const { data, error, cause } = usePoll(path`channels/${name || "-"}`);
  return html`<${PageHeader} title=${name} parent=${{ page: "channels", label: "Channels" }} />
    ${data ? details(data) : html`<${Pending} error=${hasStatus(cause, 404) ? "This channel is closed." : error} />`}`;
}
