// A table with optional sort buttons.

import { html, useLayoutEffect } from "../lib/vendor.js";

/** @import { Content } from "../lib/types.js" */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: T) => Content} cell
 * @property {"number" | "actions"} [kind]
 * @property {string} [sort] The API field by which this column sorts.
 */

/** @typedef {{field: string, descending: boolean}} Order */

/** @type {<T>(column: Column<T>, order?: Order, onSort?: (order: Order) => void) => Content} */
function header({ label, kind, sort }, order, onSort) {
  if (kind === "actions") return html`<th scope="col"><span class="hidden">${label}</span></th>`;
  if (!sort || !order || !onSort) return html`<th scope="col" class=${kind}>${label}</th>`;
  const active = order.field === sort;
  const direction = order.descending ? "descending" : "ascending";
  const next = { field: sort, descending: active ? !order.descending : kind === "number" };
  return html`<th scope="col" class=${kind} aria-sort=${active ? direction : undefined}>
    <button type="button" onClick=${() => onSort(next)}>${label}</button>
  </th>`;
}

/**
 * @template T
 * @param {{label: string, columns: Column<T>[], rows: T[], rowKey: (row: T) => unknown, empty: string, order?: Order,
 *   onSort?: (order: Order) => void}} props
 */
export function Table({ label, columns, rows, rowKey, empty, order, onSort }) {
  // A row that changes places is removed and inserted again, which drops the focus inside it.
  const focused = document.activeElement;
  useLayoutEffect(() => {
    if (document.activeElement === document.body && focused instanceof HTMLElement) {
      focused.focus({ preventScroll: true });
    }
  });
  if (rows.length === 0) return html`<p class="empty">${empty}</p>`;
  /** @param {T} row */
  const cells = (row) => columns.map(({ kind, cell }) => html`<td class=${kind}>${cell(row)}</td>`);
  return html`<div class="scroll">
    <table aria-label=${label}>
      <thead><tr>${columns.map((column) => header(column, order, onSort))}</tr></thead>
      <tbody>${rows.map((row) => html`<tr key=${JSON.stringify(rowKey(row))}>${cells(row)}</tr>`)}</tbody>
    </table>
  </div>`;
}
