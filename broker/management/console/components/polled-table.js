// A table of a short list that the API returns whole.

import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";
import { Pending } from "./page.js";
import { Table } from "./table.js";

/** Settings change rarely, and the console's own changes refresh at once. */
export const SETTINGS_INTERVAL_MS = 10_000;

/** @param {{vhost?: string, name?: string, user?: string}} row */
export const identity = ({ vhost, name, user }) => [vhost, name, user];

/**
 * @template T
 * @param {{target: string, label: string, columns: import("./table.js").Column<T>[], empty: string,
 *   keep?: (row: T) => boolean}} props
 */
export function PolledTable({ target, keep = () => true, ...table }) {
  /** @type {import("../lib/poll.js").Polled<T[]>} */
  const { data, error } = usePoll(target, SETTINGS_INTERVAL_MS);
  if (!data) return html`<${Pending} error=${error} />`;
  return html`<${Table} rows=${data.filter(keep)} rowKey=${identity} ...${table} />`;
}
