// The replicas with their role, lag and catch-up progress, and the observers with their lag.

import { bytes, count, duration, plural } from "../lib/format.js";
import { html } from "../lib/vendor.js";
import { badge } from "./values.js";

/** @import { CatchUp, Cluster, Observer, Replica } from "../lib/types.js" */

const ROLES = /** @type {const} */ ({
  primary: ["Primary", "accent"],
  backup: ["Backup", ""],
  "catching-up": ["Catching up", "warn"],
  unreachable: ["Unreachable", "bad"],
});

/** @param {CatchUp} progress */
function catchUp({ place, bytes_done, bytes: total, queues_done, queues, remaining_seconds }) {
  if (place > 0) return html`<p class="muted">Waiting for its catch-up, number ${place} in line</p>`;
  const left = remaining_seconds === null ? "" : `, about ${duration(remaining_seconds)} left`;
  const queuesDone = `${count(queues_done)} of ${plural(queues, "queue")}`;
  return html`<progress aria-label="Catch-up" value=${bytes_done} max=${Math.max(total, 1)}></progress>
    <p class="muted">${bytes(bytes_done)} of ${bytes(total)}, ${queuesDone}${left}</p>`;
}

/** @type {(replica: Replica, cluster: Cluster) => string} */
function detail({ role, lag_records }, cluster) {
  if (role === "primary") return `Primary for ${duration(cluster.primary_for_ms / 1000)}`;
  return lag_records === null ? "Lag unknown" : `Lag ${plural(lag_records, "record")}`;
}

/** @param {{cluster: Cluster}} props */
export function Replicas({ cluster }) {
  const byName = [...cluster.replicas].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const items = byName.map((replica) => {
    const [role, tone] = ROLES[replica.role] ?? [replica.role, ""];
    return html`<li key=${replica.name} class="card replica ${tone}">
      <div><strong class="name">${replica.name}</strong>${badge(role, tone)}</div>
      <div>
        <span class="muted">${detail(replica, cluster)}</span>
        <span class="state ${replica.in_sync && !replica.slow ? "good" : "warn"}">
          ${replica.in_sync ? "In sync" : "Not in sync"}${replica.slow && ", slow"}
        </span>
      </div>
      ${replica.catch_up && catchUp(replica.catch_up)}
    </li>`;
  });
  return html`<ul class="replicas" aria-label="Replicas">${items}</ul>`;
}

/** @type {(observer: Observer) => [string, "good" | "warn"]} */
export function observerState({ connected, catching_up }) {
  if (!connected) return ["Disconnected", "warn"];
  return catching_up ? ["Copying a snapshot", "warn"] : ["Following", "good"];
}

/** @param {{cluster: Cluster}} props */
export function Observers({ cluster: { observers = [] } }) {
  if (observers.length === 0) return null;
  const items = observers.map((observer) => {
    const [state, tone] = observerState(observer);
    return html`<li key=${observer.store} class="card replica">
      <div><strong class="name">${observer.name}</strong>${badge("Observer", "")}</div>
      <div>
        <span class="muted">Lag ${observer.lag_seconds.toFixed(1)} s, ${bytes(observer.lag_bytes)}</span>
        <span class="state ${tone}">${state}</span>
      </div>
    </li>`;
  });
  return html`<ul class="replicas" aria-label="Remote standbys and running backups">${items}</ul>`;
}
