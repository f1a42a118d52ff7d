// Keeps a form that creates an object from replacing one, since the API uses PUT for both.

import { request } from "./api.js";

/** @type {(list: string, noun: string, name: string) => Promise<void>} */
export async function requireUnused(list, noun, name) {
  /** @type {{name: string}[]} */
  const existing = await request("GET", `${list}?columns=name`);
  if (existing.some((other) => other.name === name)) throw new Error(`The ${noun} ${name} already exists.`);
}
