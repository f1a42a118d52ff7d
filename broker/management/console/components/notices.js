// Announces the result of an action for a few seconds.

import { createStore, useStore } from "../lib/store.js";
import { html } from "../lib/vendor.js";

const VISIBLE_MS = 6000;

const notice = createStore("");
let timer = 0;

/** @param {string} text */
export function notify(text) {
  notice.set(text);
  clearTimeout(timer);
  timer = setTimeout(() => notice.set(""), VISIBLE_MS);
}

export function Notices() {
  const text = useStore(notice);
  return html`<div class="notices" role="status">${text && html`<p class="name">${text}</p>`}</div>`;
}
