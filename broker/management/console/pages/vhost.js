// One virtual host: its messages, settings, limits and permissions.

import { contentsText } from "../components/balance.js";
import { Button } from "../components/button.js";
import { FormDialog, openDialog } from "../components/dialog.js";
import { Field } from "../components/form.js";
import { Card, Figures, PageHeader, Pending } from "../components/page.js";
import { PolledTable, SETTINGS_INTERVAL_MS } from "../components/polled-table.js";
import { badge, facts, nameText } from "../components/values.js";
import { PermissionDialog } from "../dialogs/permission.js";
import { LIMITS, LimitsDialog, VhostDialog } from "../dialogs/vhost.js";
import { isAdministrator, isMonitor } from "../lib/account.js";
import { hasStatus, path, request } from "../lib/api.js";
import { bytes, count, plural, rate } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { navigate } from "../lib/route.js";
import { html } from "../lib/vendor.js";
import { PERMISSION_COLUMNS } from "./users.js";

/** @import { Vhost } from "../dialogs/vhost.js" */
/** @import { Polled } from "../lib/poll.js" */

/** @param {{vhost: Vhost}} props */
function DeleteDialog({ vhost: { name, messages, contents } }) {
  /** @type {Polled<unknown[]>} */
  const { data: branches = [] } = usePoll(path`understudy/transactions/${name}?columns=xid`, null);
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ typed }) {
    if (typed.trim() !== name.trim()) throw new Error("The name does not match.");
    await request("DELETE", path`vhosts/${name}`);
    navigate("vhosts");
    return `Deleted the virtual host ${name}.`;
  }
  return html`<${FormDialog} title="Delete virtual host" action="Delete" danger onSubmit=${onSubmit}>
    <p>Permanently delete ${nameText(name)} with its ${contentsText(contents, messages)}, and all its queues,
      exchanges, links and policies? Its connections are closed.</p>
    ${branches.length > 0 && html`<p>This also discards ${plural(branches.length, "XA branch", "XA branches")}.</p>`}
    <${Field} label="Type its name to confirm" name="typed" required />
  <//>`;
}

/** @param {{list: string, limit?: number}} props */
function Usage({ list, limit }) {
  /** @type {Polled<{filtered_count: number}>} */
  const { data } = usePoll(`${list}?page=1&page_size=1&columns=name`, SETTINGS_INTERVAL_MS);
  const used = data?.filtered_count;
  if (limit === undefined || limit < 0) return `${count(used)}, no limit`;
  return html`<span>${count(used)} of ${count(limit)}</span>${Number(used) >= limit && badge("reached", "warn")}`;
}

/**
 * @param {number} used
 * @param {number} [quota]
 */
function quotaUsage(used, quota) {
  if (quota === undefined) return `${bytes(used)}, no quota`;
  return html`<span>${bytes(used)} of ${bytes(quota)}</span>${used >= quota && badge("reached", "warn")}`;
}

/** @param {{vhost: Vhost}} props */
function Limits({ vhost: { name, memory_bytes = 0, memory_by_use, stored_bytes = 0 } }) {
  /** @type {Polled<{value: Record<string, number>}[]>} */
  const { data, error, cause } = usePoll(path`vhost-limits/${name}`, SETTINGS_INTERVAL_MS);
  // A monitor also sees virtual hosts in which it has no permissions.
  if (hasStatus(cause, 401)) return null;
  const limits = data?.[0]?.value ?? {};
  const [connections, queues] = LIMITS.map(([key]) => limits[key]);
  const state = memory_bytes - (memory_by_use?.clients ?? 0) - (memory_by_use?.transactions ?? 0);
  const usage = facts({
    [isMonitor() ? "Connections" : "Your connections"]: html`<${Usage} list=${path`vhosts/${name}/connections`}
      limit=${connections} />`,
    Queues: html`<${Usage} list=${path`queues/${name}`} limit=${queues} />`,
    Memory: quotaUsage(state, limits["max-memory"]),
    "Stored messages": quotaUsage(stored_bytes, limits["max-stored-bytes"]),
  });
  const edit = html`<${Button} kind="small" onClick=${() => openDialog(LimitsDialog, { name, limits })}>Edit limits<//>`;
  return html`<${Card} title="Limits" actions=${data && isAdministrator() && edit}>
    ${data ? usage : html`<${Pending} error=${error} />`}
  <//>`;
}

/** @param {{name: string}} props */
function Permissions({ name }) {
  /** @type {Polled<{name: string}[]>} */
  const { data = [] } = usePoll("users?columns=name", SETTINGS_INTERVAL_MS);
  const grant = () => openDialog(PermissionDialog, { users: data.map((user) => user.name), vhost: name });
  return html`<${Card} title="Permissions"
    actions=${html`<${Button} disabled=${data.length === 0} onClick=${grant}>Set permissions<//>`}>
    <${PolledTable} target=${path`vhosts/${name}/permissions`} label="Permissions" empty="There are no permissions."
      columns=${PERMISSION_COLUMNS.filter(({ label }) => label !== "Virtual host")} />
  <//>`;
}

/** @param {Vhost} vhost */
function details(vhost) {
  const figures = {
    Ready: count(vhost.messages_ready),
    Unacknowledged: count(vhost.messages_unacknowledged),
    Published: rate(vhost.message_stats?.publish_details?.rate),
    Delivered: rate(vhost.message_stats?.deliver_get_details?.rate),
  };
  const unprotected = vhost.name === "/" ? "The default virtual host cannot be deleted." : "Not protected";
  const settings = facts({
    Description: nameText(vhost.description),
    Tags: nameText(vhost.tags.join(", ")),
    "Default queue type": vhost.default_queue_type,
    Deletion: vhost.protected_from_deletion ? badge("protected", "good") : unprotected,
    ...(vhost.set && { Set: nameText(vhost.set) }),
  });
  return html`<${Figures} items=${figures} />
    <div class="columns"><${Card} title="Settings">${settings}<//><${Limits} vhost=${vhost} /></div>
    ${isAdministrator() && html`<${Permissions} name=${vhost.name} />`}`;
}

/** @param {Vhost} vhost */
function actions(vhost) {
  const remove = html`<${Button} kind="danger" onClick=${() => openDialog(DeleteDialog, { vhost })}>Delete<//>`;
  return html`<${Button} onClick=${() => openDialog(VhostDialog, { vhost })}>Edit<//>
    ${vhost.name !== "/" && !vhost.protected_from_deletion && remove}`;
}

/** @param {{vhost: string, name: string}} props */
export function VhostPage(props) {
  const name = props.name || props.vhost;
  // Only administrators may read a single virtual host.
  /** @type {Polled<Vhost | Vhost[]>} */
  const { data, error, cause } = usePoll(isAdministrator() ? path`vhosts/${name}` : "vhosts");
  const vhost = [data ?? []].flat().find((it) => it.name === name);
  const problem = data || hasStatus(cause, 404) ? "This virtual host does not exist, or you have no access." : error;
  return html`<${PageHeader} title=${name} parent=${{ page: "vhosts", label: "Virtual hosts" }}>
      ${vhost && isAdministrator() && actions(vhost)}
    <//>
    ${vhost ? details(vhost) : html`<${Pending} error=${problem} />`}`;
}
