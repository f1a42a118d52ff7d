// Users and their permissions.

import { Button } from "../components/button.js";
import { confirmAction, openDialog } from "../components/dialog.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { Table } from "../components/table.js";
import { badge, codeText, nameText } from "../components/values.js";
import { PermissionDialog } from "../dialogs/permission.js";
import { UserDialog } from "../dialogs/user.js";
import { path, request } from "../lib/api.js";
import { ABSENT, plural } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/** @import { Column } from "../components/table.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @import { Permission, User } from "../lib/types.js" */

const INTERVAL_MS = 10_000;

/** @param {{user: string}} props */
function Branches({ user }) {
  /** @type {Polled<{user: string}[]>} */
  const { data = [] } = usePoll("understudy/transactions?columns=user", null);
  const own = data.filter((branch) => branch.user === user).length;
  return own > 0 && `Its transaction manager can then no longer finish ${plural(own, "XA branch", "XA branches")}.`;
}

/** @param {User} user */
function userActions(user) {
  const { name } = user;
  const remove = () =>
    confirmAction({
      title: "Delete user",
      text: html`Delete ${nameText(name)} and its permissions? Its connections are closed. <${Branches} user=${name} />`,
      action: "Delete",
      run: () => request("DELETE", path`users/${name}`),
      done: `Deleted the user ${name}.`,
    });
  return html`<${Button} kind="small" label="Edit ${name}"
    onClick=${() => openDialog(UserDialog, { user, existing: [] })}>Edit<//>
    <${Button} kind="small danger" label="Delete ${name}" onClick=${remove}>Delete<//>`;
}

/** @param {Permission} permission */
function permissionActions(permission) {
  const { user, vhost } = permission;
  const edit = () => openDialog(PermissionDialog, { permission, users: [] });
  const clear = () =>
    confirmAction({
      title: "Clear permissions",
      text: html`Remove the access of ${nameText(user)} to the virtual host ${nameText(vhost)}?`,
      action: "Clear",
      run: () => request("DELETE", path`permissions/${vhost}/${user}`),
      done: `Cleared the permissions of ${user}.`,
    });
  return html`<${Button} kind="small" label="Edit permissions of ${user} in ${vhost}" onClick=${edit}>Edit<//>
    <${Button} kind="small danger" label="Clear permissions of ${user} in ${vhost}" onClick=${clear}>Clear<//>`;
}

/** @type {Column<User>[]} */
const USER_COLUMNS = [
  { label: "Name", cell: ({ name }) => nameText(name) },
  { label: "Tags", cell: ({ tags }) => (tags.length > 0 ? tags.map((tag) => badge(tag)) : ABSENT) },
  { label: "Actions", kind: "actions", cell: userActions },
];

/** @type {Column<Permission>[]} */
const PERMISSION_COLUMNS = [
  { label: "User", cell: ({ user }) => nameText(user) },
  { label: "Virtual host", cell: ({ vhost }) => nameText(vhost) },
  { label: "Configure", cell: ({ configure }) => codeText(configure) },
  { label: "Write", cell: ({ write }) => codeText(write) },
  { label: "Read", cell: ({ read }) => codeText(read) },
  { label: "Actions", kind: "actions", cell: permissionActions },
];

export function UsersPage() {
  /** @type {Polled<User[]>} */
  const users = usePoll("users", INTERVAL_MS);
  /** @type {Polled<Permission[]>} */
  const permissions = usePoll("permissions", INTERVAL_MS);
  const existing = users.data ?? [];
  const grant = () => openDialog(PermissionDialog, { users: existing.map(({ name }) => name) });
  const userTable = html`<${Table} label="Users" columns=${USER_COLUMNS} rows=${existing}
    rowKey=${(/** @type {User} */ { name }) => name} empty="There are no stored users." />`;
  const permissionTable = html`<${Table} label="Permissions" columns=${PERMISSION_COLUMNS} rows=${permissions.data}
    rowKey=${(/** @type {Permission} */ { user, vhost }) => [user, vhost]} empty="There are no permissions." />`;
  return html`<${PageHeader} title="Users"
    subtitle="Users from the broker's users file have full access and are not listed.">
      <${Button} kind="primary" disabled=${!users.data}
        onClick=${() => openDialog(UserDialog, { existing })}>Create user<//>
    <//>
    <div class="card">${users.data ? userTable : html`<${Pending} error=${users.error} />`}</div>
    <${Card} title="Permissions"
      actions=${html`<${Button} disabled=${existing.length === 0} onClick=${grant}>Set permissions<//>`}>
      ${permissions.data ? permissionTable : html`<${Pending} error=${permissions.error} />`}
    <//>`;
}
