// Hash routing. Names travel in the query, as in `#/queue?vhost=%2F&name=orders`, so they may contain any character.

import { createStore } from "./store.js";

/** @typedef {{page: string, params: URLSearchParams}} Route */

/** @returns {Route} */
function parse() {
  const [page, ...query] = location.hash.replace(/^#\/?/, "").split("?");
  return { page: page || "overview", params: new URLSearchParams(query.join("?")) };
}

export const route = createStore(parse());
addEventListener("hashchange", () => route.set(parse()));

/** @type {(page: string, params?: Record<string, string>) => string} */
export function href(page, params = {}) {
  const query = String(new URLSearchParams(params));
  return query ? `#/${page}?${query}` : `#/${page}`;
}

/** @type {(page: string, params?: Record<string, string>) => void} */
export function navigate(page, params) {
  location.hash = href(page, params);
}

/**
 * Changes parameters of the current page without adding a history entry. An empty value removes the parameter.
 * @param {Record<string, string>} changes
 */
export function setParams(changes) {
  const { page, params } = route.get();
  const entries = Object.entries({ ...Object.fromEntries(params), ...changes }).filter(([, value]) => value !== "");
  history.replaceState(null, "", href(page, Object.fromEntries(entries)));
  route.set(parse());
}
