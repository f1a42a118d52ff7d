// A queue's consumers, and the messages that they hold.

import { account, isMonitor } from "../lib/account.js";
import { path } from "../lib/api.js";
import { count, duration, rate } from "../lib/format.js";
import { href } from "../lib/route.js";
import { html } from "../lib/vendor.js";
import { Card } from "./page.js";
import { PagedList } from "./paged-list.js";
import { Table } from "./table.js";
import { badge, flagBadges, nameText } from "./values.js";

/** @import { Consumer, Queue } from "../lib/types.js" */

/** @typedef {{client_name?: string, channel_details?: {name: string, connection_name: string, user: string}}} Holder */

/**
 * @typedef {Consumer & Holder & {messages_unacknowledged: number, deliver_rate?: number, ack_rate?: number,
 *   stalled_seconds?: number, limited_by?: keyof typeof LIMITS, has_selector?: boolean, stuck?: boolean,
 *   lag?: number}} Progress
 */

/** @typedef {Holder & {id: string, consumer_tag?: string, delivery_tag: number, unacked_for_seconds: number}} Held */

const MAX_CONSUMERS = 200;
/** The API lists no more. */
const MAX_HELD = 10_000;
/** Shorter waits do not reorder the rows. */
const NOTABLE_SECONDS = 10;

const LIMITS = {
  prefetch: "prefetch full",
  channel_prefetch: "channel prefetch full",
  credit: "no credit",
  not_reading: "not reading",
};

/**
 * A link, if the user may open that connection.
 * @param {Holder} holder
 */
function client({ client_name, channel_details: channel }) {
  if (!channel) return html`<span class="muted">A disconnected session, or the broker</span>`;
  const name = channel.connection_name;
  if (!isMonitor() && channel.user !== account.get()?.name) return nameText(client_name ?? name);
  return html`<a class="name" href=${href("connection", { name })}>${client_name ?? name}</a>`;
}

/** @param {Progress} consumer */
function state({ stuck, limited_by, exclusive, active, has_selector, ack_required }) {
  const usual = active === false ? "waiting" : limited_by ? LIMITS[limited_by] : "ready";
  const flags = flagBadges({ exclusive, selector: has_selector, "auto-ack": !ack_required });
  return [stuck ? badge("stuck", "warn") : badge(usual), flags];
}

/** @type {import("./table.js").Column<Progress>[]} */
const CONSUMER_COLUMNS = [
  { label: "Client", cell: (row) => html`${client(row)}<div class="muted">${nameText(row.consumer_tag)}</div>` },
  { label: "User", cell: (row) => nameText(row.channel_details?.user) },
  { label: "State", cell: state },
  { label: "Unacked", kind: "number", cell: (row) => count(row.messages_unacknowledged) },
  { label: "Prefetch", kind: "number", cell: (row) => (row.prefetch_count ? count(row.prefetch_count) : "Unlimited") },
  { label: "Delivered", kind: "number", cell: (row) => rate(row.deliver_rate) },
  { label: "Acked", kind: "number", cell: (row) => rate(row.ack_rate) },
  { label: "No progress for", kind: "number", cell: (row) => duration(row.stalled_seconds || null) },
];

/** @type {import("./table.js").Column<Progress>} */
const LAG_COLUMN = { label: "Lag", kind: "number", cell: ({ lag }) => count(lag) };

/** @type {import("./table.js").Column<Held>[]} */
const HELD_COLUMNS = [
  { label: "Message", cell: ({ id }) => id },
  { label: "Client", cell: client },
  { label: "Consumer tag", cell: (row) => nameText(row.consumer_tag) },
  { label: "Delivery tag", kind: "number", cell: (row) => row.delivery_tag },
  { label: "Held for", kind: "number", cell: (row) => duration(row.unacked_for_seconds) },
];

/** @param {Progress} consumer */
const stall = ({ stalled_seconds = 0 }) => (stalled_seconds >= NOTABLE_SECONDS ? stalled_seconds : 0);

/** @param {{consumers: Progress[]}} props */
export function Consumers({ consumers }) {
  const rows = [...consumers].sort((a, b) => stall(b) - stall(a)).slice(0, MAX_CONSUMERS);
  const columns = rows.some(({ lag }) => typeof lag === "number")
    ? [...CONSUMER_COLUMNS, LAG_COLUMN]
    : CONSUMER_COLUMNS;
  const shown = html`<span class="muted">${rows.length} of ${count(consumers.length)}, stalled ones first</span>`;
  return html`<${Card} title="Consumers" actions=${rows.length < consumers.length && shown}>
    <${Table} label="Consumers" columns=${columns} rows=${rows} empty="There are no consumers."
      rowKey=${(/** @type {Progress} */ row) => [row.channel_details?.name, row.consumer_tag]} />
  <//>`;
}

/** @param {{queue: Queue}} props */
export function Unacknowledged({ queue: { vhost, name, messages_unacknowledged: total, xa_branches } }) {
  return html`<${PagedList} target=${path`queues/${vhost}/${name}/unacked`} noun="unacknowledged messages"
      nameLabel="client" sort="delivered_at" columns=${HELD_COLUMNS}
      rowKey=${(/** @type {Held} */ row) => [row.id, row.channel_details?.name, row.delivery_tag]} />
    ${total > MAX_HELD && html`<p class="muted">The list is limited to ${count(MAX_HELD)} of ${count(total)}.</p>`}
    ${xa_branches && html`<p class="muted">Messages held by transactions are not listed.</p>`}`;
}
