// Values that several components share.

import { useLayoutEffect, useState } from "./vendor.js";

/**
 * @template T
 * @typedef {{get: () => T, set: (value: T) => void, subscribe: (listener: () => void) => () => void}} Store
 */

/**
 * @template T
 * @param {T} value
 * @returns {Store<T>}
 */
export function createStore(value) {
  /** @type {Set<() => void>} */
  const listeners = new Set();
  return {
    get: () => value,
    set(next) {
      value = next;
      for (const listener of [...listeners]) listener();
    },
    subscribe(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
}

/**
 * A store that survives a reload. If the browser refuses storage, the value lasts until then.
 * @template T
 * @param {"sessionStorage" | "localStorage"} storage
 * @param {string} name
 * @param {T} initial
 * @returns {Store<T>}
 */
export function createSavedStore(storage, name, initial) {
  // Consoles of different clusters can share an origin behind path prefixes.
  const key = `understudy:${location.pathname}:${name}`;
  const store = createStore(initial);
  try {
    store.set(JSON.parse(window[storage].getItem(key) ?? "null") ?? initial);
    store.subscribe(() => window[storage].setItem(key, JSON.stringify(store.get())));
  } catch (error) {
    console.warn(`cannot save the ${name}`, error);
  }
  return store;
}

/**
 * Returns the store's value, and renders the component again when it changes.
 * @template T
 * @param {Store<T>} store
 */
export function useStore(store) {
  const [, setValue] = useState(store.get());
  useLayoutEffect(() => {
    const update = () => setValue(store.get());
    update();
    return store.subscribe(update);
  }, [store]);
  return store.get();
}
