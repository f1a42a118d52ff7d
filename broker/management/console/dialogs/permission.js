// Sets a user's permissions in one virtual host.

import { FormDialog } from "../components/dialog.js";
import { Field, Select } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/**
 * Without `permission`, it asks for the user and the virtual host.
 * @param {{users: string[], permission?: import("../lib/types.js").Permission}} props
 */
export function PermissionDialog({ users, permission }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ user = permission?.user ?? "", vhost = permission?.vhost ?? "", configure, write, read }) {
    await request("PUT", path`permissions/${vhost}/${user}`, { body: { configure, write, read } });
    return `Saved the permissions of ${user}.`;
  }
  const title = permission ? `Permissions of ${permission.user} in ${permission.vhost}` : "Set permissions";
  return html`<${FormDialog} title=${title} action="Save" onSubmit=${onSubmit}>
    <p>Each pattern is a regular expression for queue and exchange names. An empty pattern allows nothing.</p>
    ${!permission && html`<${Select} label="User" name="user" options=${users} /><${VhostField} />`}
    <${Field} label="Configure" name="configure" initial=${permission?.configure ?? ".*"} />
    <${Field} label="Write" name="write" initial=${permission?.write ?? ".*"} />
    <${Field} label="Read" name="read" initial=${permission?.read ?? ".*"} />
  <//>`;
}
