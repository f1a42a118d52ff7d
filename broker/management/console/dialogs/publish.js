// Publishes one message.

import { FormDialog } from "../components/dialog.js";
import { Checkbox, Field, parseObject } from "../components/form.js";
import { path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/**
 * With `queue`, the message goes to that queue through the default exchange.
 * @param {{vhost: string, exchange?: string, queue?: string, delayed?: boolean}} props
 */
export function PublishDialog({ vhost, exchange, queue, delayed }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ key = queue ?? "", payload, contentType, headers, persistent }) {
    const properties = {
      delivery_mode: persistent ? 2 : 1,
      content_type: contentType || undefined,
      headers: parseObject("Headers", headers),
    };
    const body = { routing_key: key, payload, payload_encoding: "string", properties };
    /** @type {{routed: boolean}} */
    const { routed } = await request("POST", path`exchanges/${vhost}/${exchange || "amq.default"}/publish`, { body });
    // A delayed message is routed only when it is due.
    if (routed || (delayed && "x-delay" in properties.headers)) return "Published the message.";
    throw new Error("The message was published, but it was not routed to any queue.");
  }
  const hint = delayed ? 'JSON object. {"x-delay": 5000} delays the message by 5 s.' : "Optional JSON object.";
  return html`<${FormDialog} title="Publish message" action="Publish" onSubmit=${onSubmit}>
    ${queue === undefined && html`<${Field} label="Routing key" name="key" />`}
    <${Field} label="Body" name="payload" rows=${5} />
    <${Field} label="Content type" name="contentType" />
    <${Field} label="Headers" name="headers" rows=${2} hint=${hint} />
    <${Checkbox} label="Persistent" name="persistent" initial />
  <//>`;
}
