// Shows the route that a message would take, without publishing it.

import { FormDialog } from "../components/dialog.js";
import { Field, parseObject } from "../components/form.js";
import { nameText } from "../components/values.js";
import { errorText, path, request } from "../lib/api.js";
import { plural } from "../lib/format.js";
import { href } from "../lib/route.js";
import { html, useState } from "../lib/vendor.js";

/**
 * @typedef {{exchange: string, type: string, via: string, destination?: string, destination_type?: string,
 *   binding_key?: string}} Step
 * @typedef {{queues: string[], steps: Step[], notes: string[], truncated: boolean}} Trace
 */

/** @param {{vhost: string, step: Step}} props */
function Hop({ vhost, step: { exchange, type, via, destination, destination_type: kind, binding_key: key } }) {
  const source = html`${nameText(exchange || "(default)")} <span class="muted">${type}</span>`;
  if (kind === undefined) return html`<li>${source} passes it to nothing</li>`;
  return html`<li>${source} → ${via === "alternate" ? "alternate exchange" : kind}${" "}
    <a href=${href(kind, { vhost, name: destination ?? "" })}>${nameText(destination || "(default)")}</a>
    ${key && html`<span class="muted"> by </span><code class="name">${key}</code>`}
  </li>`;
}

/** @param {{vhost: string, trace: Trace}} props */
function Route({ vhost, trace: { queues, steps, notes, truncated } }) {
  return html`<strong>${truncated && "At least "}${plural(queues.length, "queue")} would store it now.</strong>
    ${steps.length > 0 && html`<ol aria-label="Route">${steps.map((it) => html`<${Hop} vhost=${vhost} step=${it} />`)}</ol>`}
    ${notes.map((note) => html`<p class="callout warn">${note}</p>`)}
    ${truncated && html`<p class="muted">Only the beginning of the route is shown.</p>`}`;
}

/** @param {{vhost: string, name: string}} props */
export function TraceDialog({ vhost, name }) {
  const [trace, setTrace] = useState(/** @type {Trace | null} */ (null));
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ key, headers }) {
    setTrace(null);
    const body = { routing_key: key, headers: parseObject("Headers", headers) };
    try {
      setTrace(await request("POST", path`exchanges/${vhost}/${name || "amq.default"}/trace`, { body }));
    } catch (cause) {
      // A plain error, so that the form does not warn of a change that may have been applied.
      throw new Error(errorText(cause));
    }
  }
  return html`<${FormDialog} title="Where would this message go?" action="Show route" onSubmit=${onSubmit}>
    <${Field} label="Routing key" name="key" hint="Nothing is published." />
    <${Field} label="Headers" name="headers" rows=${2} hint="Optional JSON object." />
    <div role="status" class="stack">${trace && html`<${Route} vhost=${vhost} trace=${trace} />`}</div>
  <//>`;
}
