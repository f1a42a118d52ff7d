// The last hour of rates and depth, for a queue or the cluster.

import { count, rate } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";
import { Chart } from "./chart.js";

/** @import { Point } from "../lib/series.js" */
/** @import { Queue } from "../lib/types.js" */

/**
 * @typedef {{fields: string[], points: number[][], interval_ms: number, max_queues: number,
 *   missing_sets?: {name: string}[]}} Timeline
 */

const INTERVAL_MS = 5000;

/**
 * The line breaks where nothing was recorded.
 * @type {(timeline: Timeline, field: string) => Point[]}
 */
function series({ fields, points, interval_ms }, field) {
  const column = fields.indexOf(field);
  return points.flatMap((row, index) => {
    const gap = index > 0 && row[0] - points[index - 1][0] > interval_ms ? [[row[0] - interval_ms, null]] : [];
    return /** @type {Point[]} */ ([...gap, [row[0], row[column]]]);
  });
}

/** @type {(timeline: Timeline, isQueue: boolean) => string} */
function caveat({ points, max_queues, missing_sets = [] }, isQueue) {
  if (missing_sets.length > 0) return `The charts omit ${missing_sets.map(({ name }) => name).join(", ")}.`;
  if (!isQueue || points.length > 12) return "";
  return `This queue has ${points.length > 1 ? "little" : "no"} history yet.
    An hour is kept for the ${max_queues} busiest or most recently opened queues.`;
}

/**
 * `figures` has the present values.
 * @param {{target: string, figures: Partial<Queue>, marks?: import("./chart.js").Mark[]}} props
 */
export function History({ target, figures, marks }) {
  /** @type {import("../lib/poll.js").Polled<Timeline>} */
  const { data, error } = usePoll(target, INTERVAL_MS);
  /** @type {(label: string, field: string, now?: number) => unknown} */
  const line = (label, field, now) => ({ label, now, points: data ? series(data, field) : [] });
  const stats = figures.message_stats;
  const traffic = [
    line("Published", "publish_rate", stats?.publish_details?.rate),
    line("Delivered", "deliver_rate", stats?.deliver_get_details?.rate),
    line("Acknowledged", "ack_rate", stats?.ack_details?.rate),
  ];
  const depth = [line(figures.stream ? "Retained" : "Ready", "ready", figures.messages_ready)];
  if (!figures.stream) depth.push(line("Unacknowledged", "unacknowledged", figures.messages_unacknowledged));
  const note = data ? caveat(data, "name" in figures) : error && `The history is unavailable: ${error}`;
  return html`<div class="columns">
      <${Chart} title="Message rates" lines=${traffic} format=${rate} marks=${marks} complete />
      <${Chart} title="Queued messages" lines=${depth} format=${count} marks=${marks} complete />
    </div>
    ${note && html`<p class="muted">${note}</p>`}`;
}
