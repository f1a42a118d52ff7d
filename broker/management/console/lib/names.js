// Keeps a form from replacing an object or a change that it does not show, since the API uses PUT for both.

import { request } from "./api.js";

/** @type {(list: string, noun: string, name: string) => Promise<void>} */
export async function requireUnused(list, noun, name) {
  /** @type {{name: string}[]} */
  const existing = await request("GET", `${list}?columns=name`);
  if (existing.some((other) => other.name === name)) throw new Error(`The ${noun} ${name} already exists.`);
}

/**
 * Compares these keys of the object that a form was opened with to the stored ones.
 * @type {<T extends {name: string}>(list: string, noun: string, shown: T, keys: (keyof T & string)[]) => Promise<void>}
 */
export async function requireUnchanged(list, noun, shown, keys) {
  /** @type {(typeof shown)[]} */
  const existing = await request("GET", `${list}?columns=name,${keys.join()}`);
  const stored = existing.find((other) => other.name === shown.name);
  if (!stored || keys.some((key) => JSON.stringify(stored[key]) !== JSON.stringify(shown[key]))) {
    throw new Error(`Nothing was saved, because this ${noun} has changed. Open the form again for its current values.`);
  }
}
