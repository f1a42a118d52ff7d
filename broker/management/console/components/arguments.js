// A field for a JSON object, with a list of the keys that it may have.

import { errorText } from "../lib/api.js";
import { html, useRef, useState } from "../lib/vendor.js";
import { Button } from "./button.js";
import { Field, parseObject } from "./form.js";

/** @import { Argument } from "../lib/arguments.js" */

/**
 * Other properties go to the field.
 * @param {{known: Argument[], label?: string}} props
 */
export function ArgumentsField({ known, label = "Arguments", ...field }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [error, setError] = useState("");

  /**
   * Adds the key with an example, unless it is there already, and selects its value.
   * @param {Argument} argument
   */
  function add({ key, example }) {
    const input = element.current?.querySelector("textarea");
    if (!input) return;
    try {
      const fields = parseObject(label, input.value);
      fields[key] ??= example;
      input.value = JSON.stringify(fields, null, 2);
      const start = input.value.indexOf(`"${key}": `) + `"${key}": `.length;
      const quote = typeof fields[key] === "string" ? 1 : 0;
      input.setSelectionRange(start + quote, start + JSON.stringify(fields[key]).length - quote);
    } catch (cause) {
      setError(errorText(cause));
    }
    input.focus();
  }

  /** @param {Argument} argument */
  const row = (argument) => html`<li key=${argument.key}>
    <div><code>${argument.key}</code> <span class="badge">${argument.type}</span><small>${argument.meaning}</small></div>
    <${Button} kind="small" label="Add ${argument.key}" onClick=${() => add(argument)}>Add<//>
  </li>`;
  return html`<div class="field arguments" ref=${element} onInput=${() => setError("")}>
    <${Field} label=${label} name="args" rows=${3} hint="Optional JSON object." ...${field} />
    ${error && html`<p class="callout bad" role="alert">${error}</p>`}
    <details><summary>Available keys</summary><ul>${known.map(row)}</ul></details>
  </div>`;
}
