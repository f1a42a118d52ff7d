// Turns the API's samples into the points of a chart.

/** @import { Sample } from "./types.js" */

/** @typedef {[ms: number, value: number | null]} Point A null value breaks the line. */

export const WINDOW_SECONDS = 600;

/** @type {(samples?: Sample[]) => Point[]} */
export const levels = (samples = []) => samples.map(toPoint).reverse();

/** @type {(sample: Sample) => Point} */
const toPoint = ({ timestamp, sample }) => [timestamp, sample];

/**
 * The rates per second between cumulative samples.
 * @type {(samples?: Sample[]) => Point[]}
 */
export function rates(samples = []) {
  const oldestFirst = [...samples].reverse();
  return oldestFirst.slice(1).map(({ timestamp, sample }, index) => {
    const previous = oldestFirst[index];
    const rate = ((sample - previous.sample) * 1000) / (timestamp - previous.timestamp);
    return [timestamp, Number.isFinite(rate) && rate >= 0 ? rate : null];
  });
}

/**
 * Adds new points to those already shown. A new primary has no history, so only the page has the earlier points.
 * @type {(shown: Point[], fresh: Point[]) => Point[]}
 */
export function extend(shown, fresh) {
  if (fresh.length === 0) return shown;
  const start = fresh[fresh.length - 1][0] - WINDOW_SECONDS * 1000;
  return [...shown.filter(([ms]) => ms < fresh[0][0]), ...fresh].filter(([ms]) => ms >= start);
}
