// The navigation and the account. On a narrow screen they fold into a menu.

import { account } from "../lib/account.js";
import { href } from "../lib/route.js";
import { signOut } from "../lib/sso.js";
import { useStore } from "../lib/store.js";
import { theme } from "../lib/theme.js";
import { html, useState } from "../lib/vendor.js";

/** @typedef {{id: string, label?: string}} Entry */

/** Pages that are in no section come first. */
const SECTIONS = {
  Messaging: ["queues", "exchanges", "links", "transactions"],
  Clients: ["connections", "channels", "sessions"],
  Cluster: ["group", "nodes", "standbys"],
  Settings: ["vhosts", "users", "policies", "definitions"],
};

/** @param {{pages: Entry[], current?: string, alert: import("../lib/types.js").Content, onChoose: () => void}} props */
function Navigation({ pages, current, alert, onChoose }) {
  /** @param {Entry} page */
  const link = ({ id, label }) =>
    html`<a key=${id} href=${href(id)} aria-current=${id === current ? "page" : undefined} onClick=${onChoose}>
      ${label}${id === "overview" && alert}
    </a>`;
  const sections = Object.entries(SECTIONS).map(([title, ids]) => {
    const links = ids.flatMap((id) => pages.filter((page) => page.id === id)).map(link);
    return (
      links.length > 0 && html`<div role="group" aria-label=${title}><p aria-hidden="true">${title}</p>${links}</div>`
    );
  });
  const placed = Object.values(SECTIONS).flat();
  const first = pages.filter(({ id, label }) => label && !placed.includes(id));
  return html`<nav aria-label="Main">${first.map(link)}${sections}</nav>`;
}

function Account() {
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const chooseTheme = (event) => theme.set(event.currentTarget.value);
  return html`<div class="account">
    <select aria-label="Theme" value=${useStore(theme)} onChange=${chooseTheme}>
      <option value="system">System theme</option>
      <option value="light">Light theme</option>
      <option value="dark">Dark theme</option>
    </select>
    <div>
      <span class="name">${account.get()?.name}</span>
      <button type="button" class="small" onClick=${signOut}>Log out</button>
    </div>
  </div>`;
}

/** @param {{name?: string, problems?: {severity: string}[], current?: string, pages: Entry[]}} props */
export function Sidebar({ name, problems = [], current, pages }) {
  const [open, setOpen] = useState(false);
  const tone = problems.some(({ severity }) => severity === "critical") ? "bad" : "warn";
  const alert = () =>
    problems.length > 0 && html`<span class="badge ${tone}" title="Problems">${problems.length}</span>`;
  return html`<header class="sidebar">
    <div class="brand">
      <img src="logo.svg" alt="" width="30" height="30" />
      <div><strong>Understudy</strong><span class="muted name">${name}</span></div>
    </div>
    <button type="button" class="menu" aria-expanded=${open} onClick=${() => setOpen(!open)}>Menu ${alert()}</button>
    <${Navigation} pages=${pages} current=${current} alert=${alert()} onChoose=${() => setOpen(false)} />
    <${Account} />
  </header>`;
}
