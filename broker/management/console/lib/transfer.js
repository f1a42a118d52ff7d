// Runs a move or a redrive, batch by batch.

import { isTransient, request } from "./api.js";

const RETRY_MS = 500;
const MAX_SKIPPED_SHOWN = 100;

/** @typedef {{id: string, reason: string}} Skipped */
/** @typedef {{moved: number, skipped: Skipped[], total: number, remaining: number, cursor: string | null}} Batch */

/**
 * @typedef {object} Progress
 * @property {number} total
 * @property {number} remaining
 * @property {number} moved
 * @property {number} skippedCount
 * @property {Skipped[]} skipped The first few of them.
 * @property {boolean} reconnecting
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
 * Sends batches until the selection is done or `stop` is signalled. A batch without an answer is repeated with the same
 * cursor, which is safe on any later primary.
 * @param {string} target
 * @param {{destination?: string, count?: number, ids?: string[]}} selection
 * @param {AbortSignal} stop Takes effect between batches, so that the last batch is counted.
 * @param {(progress: Progress) => void} onProgress
 * @returns {Promise<boolean>} Whether the whole selection was processed.
 */
export async function transfer(target, selection, stop, onProgress) {
  let progress = NOT_STARTED;
  /** @type {string | undefined} */
  let cursor;
  while (!stop.aborted) {
    try {
      /** @type {Batch} */
      const batch = await request("POST", target, { body: { ...selection, cursor } });
      progress = {
        ...progress,
        total: batch.total,
        remaining: batch.remaining,
        moved: progress.moved + batch.moved,
        skippedCount: progress.skippedCount + batch.skipped.length,
        skipped: [...progress.skipped, ...batch.skipped].slice(0, MAX_SKIPPED_SHOWN),
        reconnecting: false,
      };
      onProgress(progress);
      if (batch.cursor === null) return true;
      cursor = batch.cursor;
    } catch (error) {
      if (!isTransient(error)) throw error;
      progress = { ...progress, reconnecting: true, answerLost: cursor !== undefined };
      onProgress(progress);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
  return false;
}
