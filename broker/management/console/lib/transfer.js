// Runs a move, a redrive or a deletion, batch by batch.

import { errorText, isTransient, request } from "./api.js";

const RETRY_MS = 500;
const MAX_SKIPPED_SHOWN = 100;

/** @typedef {{id: string, reason: string}} Skipped */
/** @typedef {{destination?: string, count?: number, ids?: string[], numbering?: string}} Selection */

/**
 * @typedef {{moved?: number, deleted?: number, skipped: Skipped[], total: number, remaining: number,
 *   cursor: string | null}} Batch
 */

/**
 * @typedef {object} Progress
 * @property {number} total
 * @property {number} remaining
 * @property {number} moved Or deleted.
 * @property {number} skippedCount
 * @property {Skipped[]} skipped The first few of them.
 * @property {boolean} reconnecting
 * @property {string} [obstacle] Why the last request that was repeated failed.
 * @property {boolean} answerLost A batch got no answer, so `moved` may be too low.
 */

/** @type {Progress} */
export const NOT_STARTED = {
  total: 0,
  remaining: 0,
  moved: 0,
  skippedCount: 0,
  skipped: [],
  reconnecting: false,
  answerLost: false,
};

/**
 * Sends batches until the selections are done or `stop` is signalled. A batch without an answer is repeated with the same
 * cursor, which is safe on any later primary.
 * @param {string} target
 * @param {Selection[]} selections
 * @param {AbortSignal} stop Takes effect between batches, so that the last batch is counted.
 * @param {(progress: Progress) => void} onProgress
 * @returns {Promise<boolean>} Whether all selections were processed.
 */
export async function transfer(target, selections, stop, onProgress) {
  let progress = NOT_STARTED;
  /** @type {string | undefined} */
  let cursor;
  let [selection, ...later] = selections;
  let earlier = 0;
  while (!stop.aborted) {
    try {
      /** @type {Batch} */
      const batch = await request("POST", target, { body: { ...selection, cursor } });
      const waiting = later.flatMap(({ ids = [] }) => ids).length;
      progress = {
        ...progress,
        total: earlier + batch.total + waiting,
        remaining: batch.remaining + waiting,
        moved: progress.moved + (batch.moved ?? batch.deleted ?? 0),
        skippedCount: progress.skippedCount + batch.skipped.length,
        skipped: [...progress.skipped, ...batch.skipped].slice(0, MAX_SKIPPED_SHOWN),
        reconnecting: false,
      };
      onProgress(progress);
      cursor = batch.cursor ?? undefined;
      if (cursor !== undefined) continue;
      if (later.length === 0) return true;
      [selection, ...later] = later;
      earlier += batch.total;
    } catch (error) {
      if (!isTransient(error)) throw error;
      // The first request of a move changes nothing, but that of a deletion does.
      const answerLost = progress.answerLost || cursor !== undefined || /\/delete-messages(\?|$)/.test(target);
      progress = { ...progress, reconnecting: true, obstacle: errorText(error), answerLost };
      onProgress(progress);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
  return false;
}
