// The problems of all sets. "No problems" needs a recent and complete report.

import { isMonitor } from "../lib/account.js";
import { useReconnecting } from "../lib/poll.js";
import { href } from "../lib/route.js";
import { html, useState } from "../lib/vendor.js";

/** @import { Content } from "../lib/types.js" */

/**
 * @typedef {{severity: "critical" | "warning", reason: string, message: string, remedy: string, set?: string,
 *   object?: {kind: string, vhost?: string, name: string}}} Problem
 * @typedef {{problems: Problem[], incomplete: string[], unchecked: string[]}} Report
 */

/** A hidden tab does not poll, so its report can be of any age. */
const STALE_MS = 10_000;
const SHOWN_AT_FIRST = 6;

/** @type {Record<string, {page: string, label: string, forMonitors?: boolean}>} */
const TARGETS = {
  queue: { page: "queue", label: "queue" },
  queues: { page: "queues", label: "queues" },
  exchange: { page: "exchange", label: "exchange" },
  exchanges: { page: "exchanges", label: "exchanges" },
  vhost: { page: "vhost", label: "virtual host" },
  link: { page: "link", label: "link", forMonitors: true },
  links: { page: "links", label: "links", forMonitors: true },
  node: { page: "nodes", label: "nodes", forMonitors: true },
  standby: { page: "standbys", label: "standbys", forMonitors: true },
  backups: { page: "standbys", label: "backups", forMonitors: true },
  set: { page: "group", label: "cluster map" },
  transactions: { page: "transactions", label: "transactions" },
};

/** @type {WeakMap<Report, number>} */
const received = new WeakMap();

/** @param {Report} report */
function isStale(report) {
  const at = received.get(report) ?? Date.now();
  received.set(report, at);
  return Date.now() - at > STALE_MS;
}

/** @type {(problem: Problem) => Content} */
function objectLink({ object, set }) {
  if (!object) return set && html`<a href=${href("overview", { set })}>Show set</a>`;
  const { kind, vhost, name } = object;
  const target = TARGETS[kind];
  if (!target || (target.forMonitors && !isMonitor())) return null;
  return html`<a href=${href(target.page, vhost === undefined ? {} : { vhost, name })}>Show ${target.label}</a>`;
}

/**
 * Only for the broker's own sentences, which quote commands with backticks.
 * @type {(text: string) => Content}
 */
const withCommands = (text) => text.split("`").map((part, index) => (index % 2 ? html`<kbd>${part}</kbd>` : part));

/** @param {Problem} problem */
function item(problem) {
  const { severity, reason, message, remedy, set } = problem;
  return html`<div class="callout problem ${severity === "critical" ? "bad" : "warn"}">
    <strong>${severity === "critical" ? "Critical" : "Warning"}</strong>
    <div><p>${message} ${objectLink(problem)}</p><p class="remedy">${withCommands(remedy)}</p></div>
    <code>${set && `${set} · `}${reason}</code>
  </div>`;
}

/** @type {(title: string, text: Content, tone?: string) => Content} */
const verdict = (title, text, tone = "") =>
  html`<p class="callout ${tone}"><strong>${title}</strong><span>${text}</span></p>`;

/** @type {(report: Report, summary?: string) => Content} */
function currentVerdict({ problems, incomplete }, summary) {
  if (incomplete.length > 0) return verdict("Checks incomplete", incomplete.join(" "));
  return problems.length === 0 && verdict("No problems", summary, "good");
}

/**
 * The summary is shown if all is well.
 * @param {{report: import("../lib/poll.js").Polled<Report>, summary?: string}} props
 */
export function Problems({ report: { data, error }, summary }) {
  const [showsAll, setShowsAll] = useState(false);
  const outage =
    useReconnecting() && withCommands("A primary is not answering. If this lasts, run `understudy status`.");
  const status = data && !isStale(data) ? currentVerdict(data, summary) : verdict("Checking…", "");
  const { problems = [], unchecked = [] } = data ?? {};
  const shown = showsAll ? problems : problems.slice(0, SHOWN_AT_FIRST);
  const more = html`<button type="button" onClick=${() => setShowsAll(!showsAll)}>
    ${showsAll ? "Show fewer" : `Show all ${problems.length} problems`}</button>`;
  const limits = html`<details><summary>Not checked here (${unchecked.length})</summary>
    <ul>${unchecked.map((sentence) => html`<li>${sentence}</li>`)}</ul></details>`;
  const failure = outage || error;
  return html`<section class="problems" aria-label="Problems" aria-live="polite">
    ${failure && verdict("Status unknown", failure, "bad")}
    ${shown.map(item)}
    ${problems.length > SHOWN_AT_FIRST && more}
    ${!failure && status}
    ${unchecked.length > 0 && limits}
  </section>`;
}
