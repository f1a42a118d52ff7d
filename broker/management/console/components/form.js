// Labelled form fields. The browser holds their values, so a refresh of the page's data does not disturb typing.

import { errorText, exactIntegers } from "../lib/api.js";
import { html, useId } from "../lib/vendor.js";

/** @import { Fields } from "../lib/types.js" */

/** @typedef {Record<string, string>} Values The fields by name. A cleared checkbox is absent. */

/** @type {(form: HTMLFormElement) => Values} */
export const valuesOf = (form) => Object.fromEntries([...new FormData(form)].map(([key, value]) => [key, `${value}`]));

/**
 * Parses a field that holds a JSON object or nothing.
 * @type {(label: string, text: string) => Fields}
 */
export function parseObject(label, text) {
  let value;
  try {
    value = JSON.parse(text.trim() || "{}", exactIntegers);
  } catch (error) {
    throw new Error(`${label}: invalid JSON. ${errorText(error)}`);
  }
  if (value === null || typeof value !== "object" || Array.isArray(value)) {
    throw new Error(`${label}: expected a JSON object, such as {"key": "value"}.`);
  }
  return value;
}

/**
 * An input, or a text area if `rows` is given. Other properties become attributes.
 * @param {{label: string, name: string, hint?: string, initial?: string, rows?: number}} props
 */
export function Field({ label, hint, initial, ...attributes }) {
  const id = useId();
  return html`<div class="field">
    <label for=${id}>${label}</label>
    <${attributes.rows ? "textarea" : "input"} id=${id} defaultValue=${initial} autocomplete="off" autocapitalize="off"
      spellcheck=${false} aria-describedby=${hint && `${id}-hint`} ...${attributes} />
    ${hint && html`<small id="${id}-hint">${hint}</small>`}
  </div>`;
}

/**
 * @param {{label: string, name: string, options: string[], initial?: string,
 *   onChange?: (value: string) => void}} props
 */
export function Select({ label, name, options, initial, onChange }) {
  const id = useId();
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const changed = (event) => onChange?.(event.currentTarget.value);
  return html`<div class="field">
    <label for=${id}>${label}</label>
    <select id=${id} name=${name} required onChange=${changed}>
      ${options.map(
        (value) => html`<option key=${value} value=${value}
        defaultSelected=${value === initial}>${value}</option>`,
      )}
    </select>
  </div>`;
}

/** @param {{label: string, name: string, initial?: boolean, onChange?: (checked: boolean) => void}} props */
export function Checkbox({ label, name, initial = false, onChange }) {
  /** @param {{currentTarget: HTMLInputElement}} event */
  const changed = (event) => onChange?.(event.currentTarget.checked);
  return html`<label class="checkbox">
    <input type="checkbox" name=${name} defaultChecked=${initial} onChange=${changed} />${label}
  </label>`;
}
