// A button that keeps the keyboard focus when it becomes disabled.

import { html } from "../lib/vendor.js";

/**
 * @param {{onClick: () => void, disabled?: boolean, kind?: string, label?: string,
 *   children: import("../lib/types.js").Content}} props `label` is for screen readers, if the text is not enough.
 */
export function Button({ onClick, disabled = false, kind, label, children }) {
  return html`<button type="button" class=${kind} aria-label=${label} aria-disabled=${disabled}
    onClick=${() => disabled || onClick()}>${children}</button>`;
}
