// What the pages of connections and channels share.

import { account, isAdministrator } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { ABSENT, count } from "../lib/format.js";
import { href, navigate, route } from "../lib/route.js";
import { useStore } from "../lib/store.js";
import { html } from "../lib/vendor.js";
import { Button } from "./button.js";
import { confirmAction } from "./dialog.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { badge, flagBadges, nameText, objectLink } from "./values.js";
import { selectedVhost } from "./vhosts.js";

/** @import { Connection, Content, Fields } from "../lib/types.js" */

/**
 * @typedef {{name: string, number: number, user: string, vhost: string, client_name?: string, confirm: boolean,
 *   transactional: boolean, consumer_count: number, prefetch_count: number, global_prefetch_count: number,
 *   messages_unacknowledged: number, messages_unconfirmed: number, messages_uncommitted: number,
 *   acks_uncommitted: number, connection_details: {name: string}, consumer_details?: Subscription[]}} Channel
 */

/**
 * @typedef {{consumer_tag: string, queue: {vhost: string, name: string}, channel_details: {number: number},
 *   ack_required: boolean, exclusive: boolean, active: boolean, stuck?: boolean, prefetch_count: number,
 *   messages_unacknowledged: number}} Subscription
 */

/**
 * Clients choose these fields, so they can have any type.
 * @param {Fields} fields
 * @param {string[]} keys
 */
export const textOf = (fields, ...keys) =>
  keys.flatMap((key) => (typeof fields[key] === "string" ? [fields[key]] : [])).join(" ");

/** @param {Connection} connection */
export const clientName = ({ client_properties: properties = {} }) =>
  textOf(properties, "connection_name") || textOf(properties, "container_id");

/** @type {(page: "connection" | "channel", name: string, text?: string) => Content} */
export const clientLink = (page, name, text = name) => html`<a class="name" href=${href(page, { name })}>${text}</a>`;

/** @param {Connection} connection */
export const connectionState = ({ state }) => (state ? badge(state, state === "running" ? "good" : "warn") : ABSENT);

/** @param {Channel} channel */
export const channelMode = ({ confirm, transactional }) =>
  confirm || transactional ? flagBadges({ confirm, transactional }) : ABSENT;

/** @param {number} limit */
export const prefetchText = (limit) => (limit ? count(limit) : "unlimited");

/**
 * The list in the selected virtual host. Its filter also matches the names that clients give themselves.
 * @param {"connections" | "channels"} list
 */
export function useClientList(list) {
  const vhost = useStore(selectedVhost);
  return `${vhost ? path`vhosts/${vhost}/` : ""}${list}?match_client=true`;
}

/** @type {(connection: Connection, kind: string) => Content} */
export function closeButton({ name, user }, kind) {
  if (!isAdministrator() && user !== account.get()?.name) return null;
  const leave = () => route.get().page === "connection" && navigate("connections");
  const ask = () =>
    confirmAction({
      title: "Close connection",
      text: html`Close ${nameText(name)}? Its unacknowledged messages are requeued. The client may connect again.`,
      action: "Close connection",
      run: () => request("DELETE", path`connections/${name}`).then(leave),
      done: "Closed the connection.",
    });
  return html`<${Button} kind=${kind} label="Close ${name}" onClick=${ask}>Close<//>`;
}

/** @type {import("./table.js").Column<Channel>[]} */
export const CHANNEL_FIGURES = [
  { label: "Mode", cell: channelMode },
  { label: "Consumers", sort: "consumer_count", kind: "number", cell: (it) => count(it.consumer_count) },
  { label: "Prefetch", sort: "prefetch_count", kind: "number", cell: (it) => prefetchText(it.prefetch_count) },
  {
    label: "Unacked",
    sort: "messages_unacknowledged",
    kind: "number",
    cell: (it) => count(it.messages_unacknowledged),
  },
  { label: "Unconfirmed", sort: "messages_unconfirmed", kind: "number", cell: (it) => count(it.messages_unconfirmed) },
];

/** A connection can have thousands of consumers or links. */
const MAX_ROWS = 200;

/** @type {<T>(title: string, columns: import("./table.js").Column<T>[], all: T[]) => Content} */
export function tableCard(title, columns, all) {
  const rows = all.slice(0, MAX_ROWS);
  return html`<${Card} title=${title} actions=${all.length > MAX_ROWS && `The first ${MAX_ROWS} of ${count(all.length)}`}>
    <${Table} label=${title} columns=${columns} rows=${rows} rowKey=${rows.indexOf.bind(rows)} empty="There are none." />
  <//>`;
}

/** @type {import("./table.js").Column<Subscription>[]} */
const CONSUMER_COLUMNS = [
  {
    label: "Tag",
    cell: ({ consumer_tag, stuck, ack_required, exclusive, active }) => [
      nameText(consumer_tag),
      stuck && badge("stuck", "warn"),
      flagBadges({ "no-ack": !ack_required, exclusive, waiting: !active }),
    ],
  },
  { label: "Queue", cell: ({ queue }) => objectLink("queue", queue.vhost, queue.name) },
  { label: "Channel", kind: "number", cell: (it) => it.channel_details.number },
  { label: "Prefetch", kind: "number", cell: (it) => prefetchText(it.prefetch_count) },
  { label: "Unacked", kind: "number", cell: (it) => count(it.messages_unacknowledged) },
];

/** @param {Subscription[]} consumers */
export const consumerCard = (consumers) => tableCard("Consumers", CONSUMER_COLUMNS, consumers);
