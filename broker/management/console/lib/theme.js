// The choice between the light and dark colours of styles/base.css.

import { createSavedStore, createStore } from "./store.js";

/** "system", "light" or "dark". */
export const theme = createSavedStore("localStorage", "theme", "system");

/** Whether the dark colours are in effect. */
export const dark = createStore(false);

const systemDark = matchMedia("(prefers-color-scheme: dark)");

function apply() {
  const isDark = theme.get() === "system" ? systemDark.matches : theme.get() === "dark";
  document.documentElement.dataset.theme = isDark ? "dark" : "light";
  dark.set(isDark);
}

apply();
theme.subscribe(apply);
systemDark.addEventListener("change", apply);
