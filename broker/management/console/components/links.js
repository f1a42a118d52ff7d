// What the list of links and the page of one link share.

import { LinkDialog } from "../dialogs/link.js";
import { isAdministrator } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { href, navigate } from "../lib/route.js";
import { html } from "../lib/vendor.js";
import { Button } from "./button.js";
import { confirmAction, openDialog } from "./dialog.js";
import { badge, nameText } from "./values.js";

/** @import { Link, LinkKind, Parameter } from "../lib/links.js" */

export const TONES = /** @type {const} */ ({ starting: "", running: "good", failing: "bad", stopped: "warn" });

/** @param {Link} link */
export const stateBadge = ({ state }) => badge(state, TONES[state]);

/** @param {{vhost: string, name: string}} link */
export const linkName = ({ vhost, name }) => html`<a class="name" href=${href("link", { vhost, name })}>${name}</a>`;

/** @type {(kind: LinkKind, parameter: Parameter) => import("../lib/types.js").Content} */
export function parameterActions(kind, parameter) {
  if (!isAdministrator()) return null;
  const { component, vhost, name } = parameter;
  const remove = () =>
    confirmAction({
      title: `Delete ${kind.noun}`,
      text: html`Delete ${nameText(name)} in ${nameText(vhost)}? ${kind.removal}`,
      action: "Delete",
      run: () => request("DELETE", path`parameters/${component}/${vhost}/${name}`).then(() => navigate("links")),
      done: `Deleted the ${kind.noun} ${name}.`,
    });
  return html`<${Button} kind="small" label="Edit ${kind.noun} ${name}"
    onClick=${() => openDialog(LinkDialog, { kind, parameter })}>Edit<//>
    <${Button} kind="small danger" label="Delete ${kind.noun} ${name}" onClick=${remove}>Delete<//>`;
}
