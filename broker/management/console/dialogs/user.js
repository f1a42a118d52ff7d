// Creates or changes a user.

import { FormDialog } from "../components/dialog.js";
import { Field } from "../components/form.js";
import { account, basicAuthorization } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/** @import { User } from "../lib/types.js" */

/**
 * Saving a user replaces all of it, so a password is kept only by sending its hash back.
 * @param {string} name
 */
async function currentHash(name) {
  /** @type {{password_hash?: string, hashing_algorithm?: string}} */
  const { password_hash, hashing_algorithm } = await request("GET", path`users/${name}`);
  // The built-in guest has no stored hash, so saving it without a password would end its login.
  if (name === "guest" && !password_hash) throw new Error("Set a password for guest to change it.");
  return { password_hash, hashing_algorithm };
}

/**
 * Without `user`, it creates one.
 * @param {{user?: User, existing: User[]}} props
 */
export function UserDialog({ user, existing }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ name = user?.name ?? "", password, tags }) {
    if (!user && existing.some((other) => other.name === name))
      throw new Error("A user with this name already exists.");
    const secret = password ? { password } : await currentHash(name);
    const body = { ...secret, tags: tags.split(/[\s,]+/).filter(Boolean) };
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
