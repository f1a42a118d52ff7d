// Browses a queue's messages. Browsing changes neither their order nor their delivery counts.

import { TransferDialog } from "../dialogs/transfer.js";
import { path } from "../lib/api.js";
import { bytes, exchangeName, plural } from "../lib/format.js";
import { refresh, usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/vendor.js";
import { Button } from "./button.js";
import { openDialog } from "./dialog.js";
import { Card, Pending } from "./page.js";
import { badge, codeText, facts, fieldList, nameText } from "./values.js";

/** @import { Message } from "../lib/types.js" */

const PAGE_SIZE = 20;
const MAX_BODY_BYTES = 50_000;
const PREVIEW_LENGTH = 200;

/**
 * Where and why a message was last dead-lettered, if it was.
 * @param {Message} message
 */
function lastDeath({ properties }) {
  const deaths = properties.headers?.["x-death"];
  const newest = Array.isArray(deaths) ? deaths[0] : undefined;
  return typeof newest?.queue === "string" ? `${newest.reason ?? "dead-lettered"} in ${newest.queue}` : undefined;
}

/** @param {{message: Message, selected: boolean, onToggle: () => void}} props */
function MessageRow({ message, selected, onToggle }) {
  const { headers, ...properties } = message.properties;
  const binary = message.payload_encoding === "base64";
  const death = lastDeath(message);
  const details = facts({
    Exchange: nameText(exchangeName(message.exchange)),
    "Routing key": codeText(message.routing_key),
    "Delivery count": `${message.delivery_count}${message.redelivered ? " (redelivered)" : ""}`,
    Properties: fieldList(properties),
    Headers: fieldList(headers),
    [binary ? "Body (Base64)" : "Body"]: html`<pre>${message.payload}</pre>
      ${
        message.truncated &&
        html`<small>Only the start of
        this ${bytes(message.payload_bytes)} body is shown.</small>`
      }`,
  });
  return html`<li>
    <input type="checkbox" aria-label="Select message ${message.id}" checked=${selected} onChange=${onToggle}
      disabled=${message.state !== "ready"} />
    <details>
      <summary>
        <span class="muted">#${message.id}</span>
        <code class="preview">${binary ? "(binary)" : message.payload.slice(0, PREVIEW_LENGTH)}</code>
        ${death && badge(death, "warn")}
        ${message.state !== "ready" && badge(message.state, "accent")}
        <span class="muted size">${bytes(message.payload_bytes)}</span>
      </summary>
      ${details}
    </details>
  </li>`;
}

/** @param {{vhost: string, name: string, set?: string}} props `set` selects the fragment of a fragmented queue. */
export function Messages({ vhost, name, set }) {
  // The `after` value of each page up to the current one.
  const [trail, setTrail] = useState(/** @type {string[]} */ ([]));
  const [ticked, setTicked] = useState(/** @type {string[]} */ ([]));
  const query = new URLSearchParams({ count: String(PAGE_SIZE), truncate: String(MAX_BODY_BYTES) });
  if (set) query.set("set", set);
  if (trail.length > 0) query.set("after", trail[trail.length - 1]);
  /** @type {import("../lib/poll.js").Polled<{items: Message[], next: string | null}>} */
  const { data, error } = usePoll(`${path`queues/${vhost}/${name}/messages`}?${query}`, null);

  const items = data?.items ?? [];
  const next = data?.next;
  const ids = items.filter(({ id, state }) => state === "ready" && ticked.includes(id)).map(({ id }) => id);
  /** @param {string} id */
  const toggle = (id) => setTicked(ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id]);
  /** @param {"move" | "redrive"} kind */
  const transfer = (kind) => () => openDialog(TransferDialog, { kind, vhost, name, ids, set });

  const actions = html`
    ${ids.length > 0 && html`<span class="muted">${plural(ids.length, "message")} selected</span>`}
    <${Button} disabled=${ids.length === 0} onClick=${transfer("move")}>Move selected<//>
    <${Button} disabled=${ids.length === 0} onClick=${transfer("redrive")}>Redrive selected<//>
    <${Button} onClick=${refresh}>Reload<//>
    <${Button} disabled=${trail.length === 0} onClick=${() => setTrail(trail.slice(0, -1))}>Older<//>
    <${Button} disabled=${!next || trail.includes(next)} onClick=${() => next && setTrail([...trail, next])}>Newer<//>`;
  const rows = items.map(
    (message) => html`<${MessageRow} key=${message.id} message=${message} selected=${ids.includes(message.id)}
      onToggle=${() => toggle(message.id)} />`,
  );
  const list =
    rows.length > 0 ? html`<ul class="messages">${rows}</ul>` : html`<p class="empty">There are no messages.</p>`;
  return html`<${Card} title="Messages" actions=${actions}>${data ? list : html`<${Pending} error=${error} />`}<//>`;
}
