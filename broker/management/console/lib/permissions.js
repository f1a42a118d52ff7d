// What the user's permissions allow. The broker evaluates the patterns, and enforces them whatever the console offers.

import { hasStatus, path } from "./api.js";
import { usePoll } from "./poll.js";

/** @import { Polled } from "./poll.js" */

/** @typedef {"configure" | "write" | "read"} Need */
/** @typedef {Record<Need, boolean>} Permissions */
/** @typedef {"all" | "some" | "none"} Coverage The names that a pattern matches. */

const INTERVAL_MS = 30_000;

/**
 * The permissions on one object, all false until they are known.
 * @type {(vhost: string, kind: "queue" | "exchange", name: string) => Permissions}
 */
export function usePermissions(vhost, kind, name) {
  /** @type {Polled<Permissions>} */
  const { data, cause } = usePoll(path`${kind}s/${vhost}/${name || "amq.default"}/permissions`, INTERVAL_MS);
  // During an upgrade, the primary may be of a release without these routes.
  const assumed = hasStatus(cause, 404);
  return data ?? { configure: assumed, write: assumed, read: assumed };
}

/**
 * Gives a function that tells how far a permission reaches in a virtual host, or in the best of them if none is named.
 * @returns {(need: Need, vhost?: string) => Coverage}
 */
export function useCoverage() {
  /** @type {Polled<({vhost: string} & Record<Need, Coverage>)[]>} */
  const { data = [], cause } = usePoll("whoami/permissions", INTERVAL_MS);
  return (need, vhost) => {
    const found = data.filter((row) => !vhost || row.vhost === vhost).map((row) => row[need]);
    if (found.includes("all") || hasStatus(cause, 404)) return "all";
    return found.includes("some") ? "some" : "none";
  };
}
