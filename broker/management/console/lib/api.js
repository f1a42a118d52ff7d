// Requests to the management API.

import { account, expiryHandler, logOut } from "./account.js";

/** Longer than the 10 s for which a backup waits for a primary. */
const TIMEOUT_MS = 30_000;

export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status, or 0 if there was no answer.
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @type {(error: unknown, ...statuses: number[]) => boolean} */
export const hasStatus = (error, ...statuses) => error instanceof ApiError && statuses.includes(error.status);

/**
 * Whether the request may succeed if repeated.
 * @param {unknown} error
 */
export const isTransient = (error) => hasStatus(error, 0, 502, 503, 504);

/** @param {unknown} error */
export const errorText = (error) => (error instanceof Error ? error.message : String(error));

/**
 * A template tag that percent-encodes each value.
 * @type {(parts: TemplateStringsArray, ...names: string[]) => string}
 */
export const path = (parts, ...names) => String.raw(parts, ...names.map(encodeURIComponent));

/**
 * The query that selects one set of a group, if a set is given.
 * @type {(set?: string | null) => string}
 */
export const inSet = (set) => (set ? path`?set=${set}` : "");

/**
 * Keeps 64-bit integers in headers and arguments exact, in browsers that give a reviver the source text.
 * @type {(key: string, value: unknown, context?: {source?: string}) => unknown}
 */
export function exactIntegers(_key, value, context) {
  const rounded = typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source ?? "");
  const { rawJSON } = /** @type {{rawJSON?: (text?: string) => unknown}} */ (JSON);
  return rounded && rawJSON ? rawJSON(context?.source) : value;
}

/** @param {string} text */
function reasonIn(text) {
  try {
    const { reason, error } = JSON.parse(text);
    return String(reason ?? error ?? "");
  } catch {
    // A proxy's error page is not JSON.
    return "";
  }
}

/**
 * Sends a request and returns the JSON in its answer, or null if there is none.
 * @template T
 * @param {"GET" | "PUT" | "POST" | "DELETE"} method
 * @param {string} target The path below `api/`, with its query.
 * @param {{body?: unknown, authorization?: string, onWarning?: (text: string) => void, raw?: boolean}} [options]
 *   A `Blob` body is sent unchanged. With `raw`, the result is `{text, headers}`.
 * @returns {Promise<T>}
 */
export async function request(method, target, { body, onWarning, raw, authorization } = {}) {
  // A browser removes these segments even if they are percent-encoded, so the request would reach another object.
  if (/(^|\/)\.\.?(\/|$)/.test(target.split("?")[0])) {
    throw new Error('Browsers cannot address the names "." and "..". Use the command line.');
  }
  // The token may have expired while the computer slept.
  if (!authorization && Date.now() >= (account.get()?.grant?.expires ?? Infinity)) await expiryHandler.get()();
  authorization ??= account.get()?.authorization;
  if (!authorization) throw new Error("Not logged in.");
  const headers = new Headers({ Authorization: authorization, "X-Requested-With": "understudy-console" });
  if (body !== undefined) headers.set("Content-Type", "application/json");

  let response, text;
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const content = body instanceof Blob ? body : JSON.stringify(body);
    response = await fetch(`api/${target}`, { method, headers, body: content, cache: "no-store", signal });
    text = await response.text();
  } catch {
    throw new ApiError(0, "The broker did not answer.");
  }
  const warning = response.headers.get("x-understudy-warning");
  if (warning) onWarning?.(warning);
  if (response.ok)
    return raw ? /** @type {T} */ ({ text, headers: response.headers }) : JSON.parse(text || "null", exactIntegers);

  const reason = reasonIn(text) || `The server answered with status ${response.status}.`;
  if (response.status === 401 && authorization === account.get()?.authorization) {
    // As in RabbitMQ, 401 also means a missing permission. Only `whoami` tells whether the login is still valid.
    if (target === "whoami") logOut("Your login is no longer valid. Log in again.");
    else await request("GET", "whoami");
  }
  throw new ApiError(response.status, reason);
}

/**
 * Saves an object, and returns the notice with the broker's warnings, such as of a key that has no effect.
 * @type {(target: string, body: unknown, notice: string) => Promise<string>}
 */
export async function put(target, body, notice) {
  const lines = [notice];
  await request("PUT", target, { body, onWarning: (text) => lines.push(`Warning: ${text}`) });
  return lines.join("\n");
}
