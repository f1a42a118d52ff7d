// The building blocks of a page.

import { href } from "../lib/route.js";
import { escapeControls } from "../lib/text.js";
import { html, useId, useLayoutEffect } from "../lib/vendor.js";

/** @import { Content } from "../lib/types.js" */

/**
 * The class that keeps a title with a long name from filling the screen.
 * @param {string} title
 */
export const titleSize = (title) => (title.length > 70 ? "long-title" : "");

export function focusHeading() {
  document.querySelector("h1")?.focus();
}

/**
 * Takes the focus when the page opens, as a page load would. The children are the page's actions.
 * @param {{title: string, subtitle?: Content, parent?: {page: string, label: string}, children?: Content}} props
 */
export function PageHeader({ title, subtitle, parent, children }) {
  useLayoutEffect(() => {
    document.title = `${escapeControls(title)} · Understudy`;
    focusHeading();
  }, [title]);
  return html`<div class="page-header">
    <div>
      ${parent && html`<a class="parent" href=${href(parent.page)}>${parent.label}</a>`}
      <h1 class="name ${titleSize(title)}" tabindex="-1">${title}</h1>
      ${subtitle && html`<p class="muted">${subtitle}</p>`}
    </div>
    <div class="actions">${children}</div>
  </div>`;
}

/** @param {{title: string, actions?: Content, children: Content}} props */
export function Card({ title, actions, children }) {
  const id = useId();
  return html`<section class="card" aria-labelledby=${id}>
    <div class="card-header"><h2 id=${id}>${title}</h2><div class="actions">${actions}</div></div>
    ${children}
  </section>`;
}

/**
 * Stands in for data that is still loading or was refused.
 * @param {{error?: string}} props
 */
export function Pending({ error }) {
  return error ? html`<p class="callout bad" role="alert">${error}</p>` : html`<p class="empty">Loading…</p>`;
}

/** @param {{items: Record<string, string>}} props */
export function Figures({ items }) {
  const figures = Object.entries(items).map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`);
  return html`<dl class="figures">${figures}</dl>`;
}
