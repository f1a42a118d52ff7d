// Shows names, flags and field tables.

import { ABSENT, exchangeName } from "../lib/format.js";
import { href } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @import { Content, Fields } from "../lib/types.js" */

/** @type {(text: string, tone?: "" | "good" | "warn" | "bad" | "accent") => Content} */
export const badge = (text, tone = "") => html`<span class="badge ${tone}">${text}</span>`;

/**
 * A name with its spaces preserved.
 * @type {(text?: string | null) => Content}
 */
export const nameText = (text) => (text ? html`<span class="name">${text}</span>` : ABSENT);

/** @type {(text: string) => Content} */
export const codeText = (text) => (text ? html`<code>${text}</code>` : html`<span class="muted">(empty)</span>`);

/** @type {(kind: "queue" | "exchange", vhost: string, name: string) => Content} */
export const objectLink = (kind, vhost, name) =>
  html`<a class="name" href=${href(kind, { vhost, name })}>${kind === "exchange" ? exchangeName(name) : name}</a>`;

/**
 * One badge for each flag that is set.
 * @type {(flags: Record<string, unknown>) => Content}
 */
export const flagBadges = (flags) => Object.keys(flags).map((label) => Boolean(flags[label]) && badge(label));

/**
 * A list of labelled values.
 * @type {(items: Record<string, Content>) => Content}
 */
export function facts(items) {
  const rows = Object.entries(items).map(([label, value]) => html`<dt class="name">${label}</dt><dd>${value}</dd>`);
  return html`<dl class="facts">${rows}</dl>`;
}

/**
 * A field table as one line per key, with the value in JSON.
 * @type {(fields?: Fields) => Content}
 */
export function fieldList(fields = {}) {
  const lines = Object.entries(fields).map(
    ([key, value]) => html`<li><span class="muted">${key}: </span>${JSON.stringify(value, null, 2)}</li>`,
  );
  return lines.length > 0 ? html`<ul class="fields">${lines}</ul>` : ABSENT;
}
