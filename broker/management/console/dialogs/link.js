// Creates or changes a shovel or an upstream. The broker puts stored passwords back into redacted URIs.

import { FormDialog } from "../components/dialog.js";
import { Field, parseObject } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { path, put } from "../lib/api.js";
import { settingText } from "../lib/links.js";
import { requireUnchanged, requireUnused } from "../lib/names.js";
import { navigate } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @import { LinkKind, Parameter, Setting } from "../lib/links.js" */

const URI_HINT = "amqp://USER:PASSWORD@HOST/VHOST, or amqp:// for this virtual host. Further lines are tried in turn.";
const REDACTED_HINT = "Leave [redacted] to keep the stored password. Another user, host or port needs it typed again.";

/** @type {(setting: Setting, text: string, stored: unknown) => unknown} */
function parseSetting({ type }, text, stored) {
  // An empty field can stand for a stored empty name, such as the default exchange.
  if (text === settingText(stored)) return stored;
  if (text === "") return undefined;
  if (type !== "uri") return type === "number" ? Number(text) : text;
  const uris = text.trim().split(/\s*\n\s*/);
  return uris.length === 1 ? uris[0] : uris;
}

/** @type {(setting: Setting, stored: unknown) => import("../lib/types.js").Content} */
function field({ key, label, type, initial, hint }, stored) {
  const text = settingText(stored ?? initial);
  const uri = { rows: 2, required: true, hint: text.includes("[redacted]") ? REDACTED_HINT : URI_HINT };
  return html`<${Field} label=${label} name=${key} initial=${text} ...${type === "uri" ? uri : { type, hint }} />`;
}

/**
 * Without `parameter`, it creates one.
 * @param {{kind: LinkKind, parameter?: Parameter}} props
 */
export function LinkDialog({ kind: { component, noun, settings, example }, parameter }) {
  const stored = parameter?.value ?? {};
  const others = Object.entries(stored).filter(([name]) => !settings.some(({ key }) => key === name));
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ name = parameter?.name ?? "", vhost = parameter?.vhost ?? "", ...values }) {
    const known = settings.map((it) => [it.key, parseSetting(it, values[it.key], stored[it.key])]);
    const value = { ...Object.fromEntries(known), ...parseObject("Other settings", values.others) };
    const list = path`parameters/${component}/${vhost}`;
    await (parameter ? requireUnchanged(list, noun, parameter, ["value"]) : requireUnused(list, noun, name));
    const notice = await put(list + path`/${name}`, { value }, `Saved the ${noun} ${name}.`);
    if (!parameter) navigate("link", { vhost, name });
    return notice;
  }
  return html`<${FormDialog} title=${parameter ? `Edit ${parameter.name}` : `Create ${noun}`} action="Save"
    onSubmit=${onSubmit}>
    <div class="link-fields">
      ${!parameter && html`<${Field} label="Name" name="name" required /><${VhostField} />`}
      ${settings.map((setting) => field(setting, stored[setting.key]))}
      <${Field} label="Other settings" name="others" rows=${3} hint="A JSON object, such as ${example}."
        initial=${others.length > 0 ? JSON.stringify(Object.fromEntries(others), null, 2) : ""} />
    </div>
  <//>`;
}
