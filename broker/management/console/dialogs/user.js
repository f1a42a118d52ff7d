// Creates or changes a user.

import { FormDialog } from "../components/dialog.js";
import { Field } from "../components/form.js";
import { account, basicAuthorization } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/** @import { User } from "../lib/types.js" */

/**
 * Without `user`, it creates one.
 * @param {{user?: User, existing: User[]}} props
 */
export function UserDialog({ user, existing }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ name = user?.name ?? "", password, tags }) {
    if (!user && existing.some((other) => other.name === name))
      throw new Error("A user with this name already exists.");
    const body = { password: password || undefined, tags: tags.split(/[\s,]+/).filter(Boolean) };
    await request("PUT", path`users/${name}`, { body });
    const current = account.get();
    if (password && current?.name === name)
      account.set({ ...current, authorization: basicAuthorization(name, password) });
    return `Saved the user ${name}.`;
  }
  return html`<${FormDialog} title=${user ? `Edit ${user.name}` : "Create user"} action="Save" onSubmit=${onSubmit}>
    ${!user && html`<${Field} label="Name" name="name" required />`}
    <${Field} label="Password" name="password" type="password" autocomplete="new-password" required=${!user}
      hint=${user && "Leave empty to keep the current password."} />
    <${Field} label="Tags" name="tags" initial=${user?.tags.join(", ")}
      hint="Separated by commas. Console access needs management, policymaker, monitoring or administrator." />
  <//>`;
}
