// A table with optional sort buttons. If it does not fit, its names wrap earlier, and at last each row becomes a block.

import { html, useLayoutEffect, useRef } from "../lib/vendor.js";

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

/** The layouts of styles/data.css, widest first. */
const LAYOUTS = ["wide", "medium", "tight", "stacked"];
/** On a phone, names squeezed into columns are harder to read than blocks. */
const PHONE_LAYOUTS = ["wide", "stacked"];
const PHONE_WIDTH = 480;

/** @param {HTMLElement} frame */
function chooseLayout(frame) {
  // Trying a shorter layout must not scroll the page.
  frame.style.height = `${frame.offsetHeight}px`;
  for (const layout of frame.clientWidth < PHONE_WIDTH ? PHONE_LAYOUTS : LAYOUTS) {
    frame.dataset.layout = layout;
    if (frame.scrollWidth <= frame.clientWidth) break;
  }
  frame.style.height = "";
}

/** @param {{children: Content}} props */
function Frame({ children }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  function fit() {
    if (element.current) chooseLayout(element.current);
  }
  useLayoutEffect(fit);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(fit));
    for (const box of [element.current, element.current?.firstElementChild]) if (box) observer.observe(box);
    return () => observer.disconnect();
  }, []);
  return html`<div class="scroll" ref=${element}>${children}</div>`;
}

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
  const cells = (row) =>
    columns.map(({ label, kind, cell }) => html`<td class=${kind} data-label=${label}>${cell(row)}</td>`);
  return html`<${Frame}>
    <table aria-label=${label}>
      <thead><tr>${columns.map((column) => header(column, order, onSort))}</tr></thead>
      <tbody>${rows.map((row) => html`<tr key=${JSON.stringify(rowKey(row))}>${cells(row)}</tr>`)}</tbody>
    </table>
  <//>`;
}
