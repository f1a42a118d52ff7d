// Confirms and starts the move of a virtual host to another set.

import { FormDialog } from "../components/dialog.js";
import { Select } from "../components/form.js";
import { nameText } from "../components/values.js";
import { path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/** @param {string} vhost */
export const movePath = (vhost) => path`understudy/group/vhosts/${vhost}/move`;

/** @param {{name: string, targets: string[]}} props */
export function MoveVhostDialog({ name, targets }) {
  /** @param {import("../components/form.js").Values} values */
  async function move({ to }) {
    await request("POST", movePath(name), { body: { to } });
    return `Started to move ${name} to ${to}.`;
  }
  return html`<${FormDialog} title="Move virtual host" action="Move" onSubmit=${move}>
    <p>Another set takes over ${nameText(name)} with its queues and messages.</p>
    <ul class="consequences">
      <li>Clients keep working while the messages are copied.</li>
      <li>At the end they are disconnected once, and their sessions end.</li>
      <li>Unacknowledged messages are delivered again.</li>
    </ul>
    <${Select} label="New set" name="to" options=${targets} />
  <//>`;
}
