// The broker's explanation of a queue's backlog.

import { html } from "../lib/vendor.js";

/** @typedef {{reason: string, severity: keyof typeof TONES, message: string, remedy?: string}} Finding */

const TONES = { ok: "good", info: "", warning: "warn" };

/**
 * Turns `NoConsumers` into "No consumers".
 * @param {string} reason
 */
const title = (reason) => reason.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);

/** @param {{finding: Finding}} props */
export function Diagnosis({ finding: { reason, severity, message, remedy } }) {
  return html`<section class="callout ${TONES[severity]}" aria-label="Diagnosis">
    <strong>${title(reason)}</strong>
    <div><p>${message}</p>${remedy && html`<p>${remedy}</p>`}</div>
  </section>`;
}
