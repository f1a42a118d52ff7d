// Each broker's memory, disk, files and connections, against their limits.

import { Card, PageHeader, Pending } from "../components/page.js";
import { badge } from "../components/values.js";
import { bytes, count, duration, plural } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/**
 * A node that is not running has no figures.
 * @typedef {{name: string, set?: string, running: boolean, primary?: boolean, product_version: string, uptime: number,
 *   processors: number, mem_used: number, mem_limit: number, mem_alarm: boolean, disk_free: number,
 *   disk_free_limit: number, disk_free_alarm: boolean, fd_used: number, fd_total: number, sockets_used: number,
 *   sockets_total: number}} Node
 */

const WARNING_SHARE = 0.8;

/** @param {{label: string, value: string, limit: string, share: number, alarm?: boolean}} props A share of 1 is the limit. */
function Gauge({ label, value, limit, share, alarm }) {
  const filled = Number.isFinite(share) ? share : 0;
  const tone = filled >= WARNING_SHARE ? "warn" : "accent";
  return html`<div class="gauge ${alarm || filled >= 1 ? "bad" : tone}">
    <div><span>${label} ${alarm && badge("alarm", "bad")}</span><strong>${value}</strong></div>
    <progress aria-label="${label}: closeness to the limit" max="1" value=${filled} />
    <small>${limit}</small>
  </div>`;
}

/** @param {Node} node */
function gauges(node) {
  const connections = html`<${Gauge} label="Connections" value=${count(node.sockets_used)}
    limit="Limit ${count(node.sockets_total)}" share=${node.sockets_used / node.sockets_total} />`;
  const about = [
    `Version ${node.product_version}`,
    `up ${duration(node.uptime / 1000)}`,
    plural(node.processors, "CPU"),
  ];
  return html`<div class="card-body">
    <p class="muted">${about.join(", ")}</p>
    <${Gauge} label="Memory" value=${bytes(node.mem_used)} limit="Alarm above ${bytes(node.mem_limit)}"
      share=${node.mem_used / node.mem_limit} alarm=${node.mem_alarm} />
    <${Gauge} label="Disk" value="${bytes(node.disk_free)} free" limit="Alarm below ${bytes(node.disk_free_limit)} free"
      share=${node.disk_free_limit / Math.max(node.disk_free, 1)} alarm=${node.disk_free_alarm} />
    <${Gauge} label="Open files" value=${count(node.fd_used)} limit="Limit ${count(node.fd_total)}"
      share=${node.fd_used / node.fd_total} />
    ${node.primary && connections}
  </div>`;
}

/** @param {Node} node */
function nodeCard(node) {
  const badges = [node.set && badge(node.set), node.primary && badge("primary", "accent")];
  return html`<${Card} key="${node.set} ${node.name}" title=${node.name} actions=${badges}>
    ${node.running ? gauges(node) : html`<p class="callout bad">This node does not answer.</p>`}
  <//>`;
}

export function NodesPage() {
  /** @type {import("../lib/poll.js").Polled<Node[]>} */
  const { data, error } = usePoll("nodes");
  return html`<${PageHeader} title="Nodes" subtitle="A full bar means that the limit is reached." />
    ${data ? html`<div class="nodes">${data.map(nodeCard)}</div>` : html`<${Pending} error=${error} />`}`;
}
