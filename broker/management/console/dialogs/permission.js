// Sets a user's permissions in one virtual host, or at one topic exchange.

import { EntryDialog } from "../components/entry-dialog.js";
import { Field, Select } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { path, put } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/** @import { Permission } from "../lib/types.js" */

/** @param {{current?: Permission}} props */
function NamePatterns({ current }) {
  return html`<p>Each pattern is a regular expression for queue and exchange names. An empty pattern allows nothing.</p>
    <${Field} label="Configure" name="configure" initial=${current?.configure ?? ".*"} hint="Declare, delete and pause." />
    <${Field} label="Write" name="write" initial=${current?.write ?? ".*"} hint="Publish, and bind as the destination." />
    <${Field} label="Read" name="read" initial=${current?.read ?? ".*"} hint="Consume, purge, and bind as the source." />`;
}

/** @param {{current?: Permission}} props */
function KeyPatterns({ current }) {
  return html`<p>Each pattern is a regular expression for routing keys. It may contain {username} and {vhost}.</p>
    <${Field} label="Write" name="write" initial=${current?.write ?? ".*"} hint="The keys of published messages." />
    <${Field} label="Read" name="read" initial=${current?.read ?? ".*"} hint="The keys of bindings." />`;
}

export const PERMISSIONS = {
  collection: "permissions",
  title: "Permissions",
  noun: "permission",
  identity: ["vhost", "user"],
  fields: NamePatterns,
};

export const TOPIC_PERMISSIONS = {
  collection: "topic-permissions",
  title: "Topic permissions",
  noun: "topic permission",
  identity: ["vhost", "user", "exchange"],
  fields: KeyPatterns,
};

/** @typedef {typeof PERMISSIONS} PermissionKind */

/** @param {Permission} permission */
export const holder = ({ user, vhost, exchange }) => `${user}${exchange ? ` at ${exchange}` : ""} in ${vhost}`;

/**
 * Without `permission`, it asks for the user and the virtual host.
 * @param {{kind?: PermissionKind, users: string[], permission?: Permission, vhost?: string}} props
 */
export function PermissionDialog({ kind = PERMISSIONS, users, permission, vhost: fixed }) {
  /** @param {import("../components/form.js").Values} values */
  const save = ({ user, vhost, ...body }) =>
    put(kind.collection + path`/${vhost}/${user}`, body, `Saved the ${kind.noun}s of ${user}.`);
  const title = permission ? `${kind.title} of ${holder(permission)}` : `Set ${kind.noun}s`;
  return html`<${EntryDialog} ...${kind} title=${title} entry=${permission} save=${save}>
    <${Select} label="User" name="user" options=${users} />
    ${fixed ? html`<${Select} label="Virtual host" name="vhost" options=${[fixed]} />` : html`<${VhostField} />`}
    ${kind === TOPIC_PERMISSIONS && html`<${Field} label="Exchange" name="exchange" initial="amq.topic" required />`}
  <//>`;
}
