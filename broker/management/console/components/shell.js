// The frame around every page: navigation, the account, and the reconnection banner.

import { account, isAdministrator, isPolicymaker, logOut } from "../lib/account.js";
import { inSet } from "../lib/api.js";
import { usePoll, useReconnecting } from "../lib/poll.js";
import { href, route } from "../lib/route.js";
import { useStore } from "../lib/store.js";
import { theme } from "../lib/theme.js";
import { html, useEffect } from "../lib/vendor.js";
import { ConnectionsPage } from "../pages/connections.js";
import { ExchangePage } from "../pages/exchange.js";
import { ExchangesPage } from "../pages/exchanges.js";
import { GroupPage } from "../pages/group.js";
import { OverviewPage } from "../pages/overview.js";
import { PoliciesPage } from "../pages/policies.js";
import { QueuePage } from "../pages/queue.js";
import { QueuesPage } from "../pages/queues.js";
import { SessionsPage } from "../pages/sessions.js";
import { TransactionsPage } from "../pages/transactions.js";
import { UsersPage } from "../pages/users.js";
import { DialogHost } from "./dialog.js";
import { Notices } from "./notices.js";
import { focusHeading, PageHeader, Pending } from "./page.js";

/** @import { Polled } from "../lib/poll.js" */
/** @import { Cluster, Content, User } from "../lib/types.js" */

/**
 * A page with a `label` is in the navigation. The others belong to their `parent`.
 * @type {{id: string, label?: string, parent?: string, allowed?: (cluster?: Cluster) => boolean,
 *   view: (props: never) => Content}[]}
 */
const PAGES = [
  { id: "overview", label: "Overview", view: OverviewPage },
  { id: "group", label: "Cluster map", view: GroupPage, allowed: (cluster) => Boolean(cluster?.group) },
  { id: "queues", label: "Queues", view: QueuesPage },
  { id: "queue", parent: "queues", view: QueuePage },
  { id: "exchanges", label: "Exchanges", view: ExchangesPage },
  { id: "exchange", parent: "exchanges", view: ExchangePage },
  { id: "connections", label: "Connections", view: ConnectionsPage },
  { id: "sessions", label: "Sessions", view: SessionsPage },
  { id: "transactions", label: "Transactions", view: TransactionsPage },
  { id: "users", label: "Users", view: UsersPage, allowed: isAdministrator },
  { id: "policies", label: "Policies", view: PoliciesPage, allowed: isPolicymaker },
];

function MissingPage() {
  return html`<${PageHeader} title="Page not available" />
    <p class="muted">This page does not exist, or your user's tags do not allow it.</p>`;
}

/** Follows changes to the user's tags. */
function useCurrentTags() {
  const tags = /** @type {Polled<User>} */ (usePoll("whoami", 30_000)).data?.tags;
  useEffect(() => {
    const current = account.get();
    if (current && tags) account.set({ ...current, tags });
  }, [tags?.join()]);
}

/** @param {{cluster?: Cluster, current?: string, pages: typeof PAGES}} props */
function Sidebar({ cluster, current, pages }) {
  const problems = cluster?.problems ?? [];
  const tone = problems.some(({ severity }) => severity === "critical") ? "bad" : "warn";
  const alert = problems.length > 0 && html`<span class="badge ${tone}" title="Problems">${problems.length}</span>`;
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const chooseTheme = (event) => theme.set(event.currentTarget.value);
  /** @param {(typeof PAGES)[number]} page */
  const link = ({ id, label }) =>
    html`<a key=${id} href=${href(id)} aria-current=${id === current ? "page" : undefined}>
      ${label}${id === "overview" && alert}
    </a>`;
  return html`<header class="sidebar">
    <div class="brand">
      <img src="logo.svg" alt="" width="30" height="30" />
      <div><strong>Understudy</strong><span class="muted name">${cluster?.group ?? cluster?.name}</span></div>
    </div>
    <nav aria-label="Main">${pages.filter(({ label }) => label).map(link)}</nav>
    <div class="account">
      <select aria-label="Theme" value=${useStore(theme)} onChange=${chooseTheme}>
        <option value="system">System theme</option>
        <option value="light">Light theme</option>
        <option value="dark">Dark theme</option>
      </select>
      <div>
        <span class="name">${account.get()?.name}</span>
        <button type="button" class="small" onClick=${() => logOut()}>Log out</button>
      </div>
    </div>
  </header>`;
}

export function Shell() {
  useStore(account);
  useCurrentTags();
  const { page: id, params } = useStore(route);
  const reconnecting = useReconnecting();
  /** @type {Polled<Cluster>} */
  const cluster = usePoll(`understudy/cluster${inSet(id === "overview" ? params.get("set") : null)}`);
  const pages = PAGES.filter(({ allowed }) => allowed?.(cluster.data) ?? true);
  const page = pages.find((candidate) => candidate.id === id);
  // Whether there is a cluster map is not known before the first answer.
  const fallback = id === "group" && !cluster.data ? Pending : MissingPage;
  const vhost = params.get("vhost") ?? "/";
  const name = params.get("name") ?? "";
  // A new key discards the previous object's data and open dialog.
  const key = JSON.stringify([id, vhost, name]);
  return html`<div class="shell">
    <button type="button" class="skip" onClick=${focusHeading}>Skip to content</button>
    <${Sidebar} cluster=${cluster.data} current=${page?.parent ?? id} pages=${pages} />
    <main>
      <div role="status" class="outage">
        ${
          reconnecting &&
          html`<p><strong>Reconnecting…</strong> ${cluster.data?.group ? "A set's" : "The"} primary is not answering.
          This page shows the last data received.</p>`
        }
      </div>
      <div key=${key} class="page">
        <${page?.view ?? fallback} cluster=${cluster} vhost=${vhost} name=${name} />
        <${DialogHost} />
      </div>
    </main>
    <${Notices} />
  </div>`;
}
