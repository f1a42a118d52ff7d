// The logged-in user, and what its tags allow. The broker enforces the same rules.

import { createSavedStore, createStore } from "./store.js";

/** @typedef {import("./types.js").User & {authorization: string, grant?: import("./sso.js").Grant}} Account */

export const account = createSavedStore("sessionStorage", "account", /** @type {Account | null} */ (null));

/** Why the user was logged out; empty if the user chose to. */
export const logoutReason = createStore("");

/** Single sign-on sets this function, which renews the token or logs out. */
export const expiryHandler = createStore(async () => {});

export function logOut(reason = "") {
  logoutReason.set(reason);
  account.set(null);
}

/** @type {(name: string, password: string) => string} */
export function basicAuthorization(name, password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`);
  return `Basic ${btoa(String.fromCharCode(...bytes))}`;
}

/** @param {string} tag */
const hasTag = (tag) => account.get()?.tags.includes(tag) ?? false;

export const isAdministrator = () => hasTag("administrator");
export const isPolicymaker = () => hasTag("policymaker") || isAdministrator();
export const isMonitor = () => hasTag("monitoring") || isAdministrator();
