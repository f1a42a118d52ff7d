// The first page: problems, replicas, traffic and changes of primary.

import { Button } from "../components/button.js";
import { Chart } from "../components/chart.js";
import { openDialog } from "../components/dialog.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { Observers, Replicas } from "../components/replicas.js";
import { Table } from "../components/table.js";
import { nameText } from "../components/values.js";
import { SwitchoverDialog } from "../dialogs/switchover.js";
import { isAdministrator } from "../lib/account.js";
import { count, dateTime, plural, rate } from "../lib/format.js";
import { usePoll, useReconnecting } from "../lib/poll.js";
import { href } from "../lib/route.js";
import { levels, rates, WINDOW_SECONDS } from "../lib/series.js";
import { html } from "../lib/vendor.js";

/** @import { Polled } from "../lib/poll.js" */
/** @import { Cluster, Details, Failover, Overview } from "../lib/types.js" */

const HISTORY = `msg_rates_age=${WINDOW_SECONDS}&msg_rates_incr=5&lengths_age=${WINDOW_SECONDS}&lengths_incr=5`;
const MAX_FAILOVERS = 10;

/** @type {import("../components/table.js").Column<Failover>[]} */
const FAILOVER_COLUMNS = [
  { label: "Time", cell: ({ at }) => dateTime(at) },
  { label: "Previous primary", cell: ({ previous }) => nameText(previous) },
  { label: "New primary", cell: ({ primary }) => nameText(primary) },
  { label: "Epoch", kind: "number", cell: ({ epoch }) => epoch },
];

const transactionsLink = () => html`<a href=${href("transactions")}>Show transactions</a>`;

/**
 * The cluster's problems cover only one set of a group.
 * @type {(cluster?: Cluster, overview?: Overview) => import("../lib/types.js").Content}
 */
function branchesElsewhere(cluster, overview) {
  const overdue = overview?.xa_branches_overdue;
  if (!overdue || !cluster?.set || cluster.problems.some(({ reason }) => reason === "BranchInDoubt")) return null;
  return html`<p class="callout warn"><strong>Warning</strong>
    <span>Other sets have ${plural(overdue, "old XA branch", "old XA branches")} in doubt. ${transactionsLink()}</span>
    <code>BranchInDoubt</code></p>`;
}

/** @param {{cluster: Cluster}} props */
function Problems({ cluster: { problems, replicas, min_in_sync, set } }) {
  const reconnecting = useReconnecting();
  const inSync = replicas.filter(({ in_sync }) => in_sync).length;
  const needed = min_in_sync !== null && `Confirms need ${min_in_sync}.`;
  const healthy = html`<p class="callout good">
    <strong>No problems${set && ` in ${set}`}</strong>
    <span>${inSync} of ${plural(replicas.length, "replica")} in sync. ${needed}</span>
  </p>`;
  const unknown = html`<p class="callout"><strong>Status unknown</strong>
    <span>The last report had no problems.</span></p>`;
  const worstFirst = [...problems].sort(
    (a, b) => Number(b.severity === "critical") - Number(a.severity === "critical"),
  );
  const items = worstFirst.map(
    ({ severity, reason, message }) => html`<p class="callout ${severity === "critical" ? "bad" : "warn"}">
      <strong>${severity === "critical" ? "Critical" : "Warning"}</strong>
      <span>${message} ${reason === "BranchInDoubt" && transactionsLink()}</span><code>${reason}</code>
    </p>`,
  );
  const none = reconnecting ? unknown : healthy;
  return html`<section class="problems" aria-label="Problems"
    aria-live="polite">${items.length > 0 ? items : none}</section>`;
}

/** @param {{overview: Overview, marks: import("../components/chart.js").Mark[]}} props */
function Traffic({ overview: { message_stats: stats, queue_totals: totals }, marks }) {
  /** @type {(label: string, details?: Details) => unknown} */
  const rateLine = (label, details) => ({ label, now: details?.rate, points: rates(details?.samples) });
  const traffic = [
    rateLine("Published", stats?.publish_details),
    rateLine("Delivered", stats?.deliver_get_details),
    rateLine("Acknowledged", stats?.ack_details),
  ];
  /** @type {(label: string, now?: number, details?: Details) => unknown} */
  const levelLine = (label, now, details) => ({ label, now, points: levels(details?.samples) });
  const depth = [
    levelLine("Ready", totals?.messages_ready, totals?.messages_ready_details),
    levelLine("Unacknowledged", totals?.messages_unacknowledged, totals?.messages_unacknowledged_details),
  ];
  return html`<div class="columns">
    <${Chart} title="Message rates" lines=${traffic} format=${rate} marks=${marks} />
    <${Chart} title="Queued messages" lines=${depth} format=${count} marks=${marks} />
  </div>`;
}

/** @type {(cluster: Cluster, overview?: Overview) => string} */
function subtitle({ epoch, cluster_version, set }, overview) {
  const totals = /** @type {const} */ (["queue", "connection", "consumer"]).flatMap((noun) => {
    const total = overview?.object_totals?.[`${noun}s`];
    return total === undefined ? [] : [plural(total, noun)];
  });
  if (set) {
    const group = totals.length > 0 ? ` · In all sets: ${totals.join(", ")}` : "";
    return `Set ${set}: epoch ${epoch}, cluster version ${cluster_version}${group}`;
  }
  return [`Epoch ${epoch}`, `cluster version ${cluster_version}`, ...totals].join(" · ");
}

/** @param {{cluster: Polled<Cluster>}} props */
export function OverviewPage({ cluster: { data: cluster, error } }) {
  /** @type {Polled<Overview>} */
  const overview = usePoll(`overview?${HISTORY}`);
  const switchover =
    cluster &&
    isAdministrator() &&
    cluster.replicas.length > 1 &&
    html`<${Button} onClick=${() => openDialog(SwitchoverDialog, { cluster })}>Switch over<//>`;
  const failovers = cluster?.failovers ?? [];
  const marks = failovers.map(({ at, epoch }) => ({ ms: at, label: `Epoch ${epoch}` }));
  const status = html`<${Problems} cluster=${cluster} /><${Replicas} cluster=${cluster} />
    <${Observers} cluster=${cluster} />`;
  const missing = overview.data?.missing_sets?.map(
    ({ name, problem }) => html`<p class="callout bad" role="alert">
      <strong>The figures omit ${nameText(name)}</strong><span>${problem}</span></p>`,
  );
  const traffic = html`<${Traffic} overview=${overview.data} marks=${marks} />`;
  const history = html`<${Card} title="Recent failovers and switchovers">
    <${Table} label="Changes of primary" columns=${FAILOVER_COLUMNS} rows=${failovers.slice(0, MAX_FAILOVERS)}
      rowKey=${(/** @type {Failover} */ { epoch }) => epoch} empty="No change of primary is recorded." />
  <//>`;
  return html`<${PageHeader} title="Overview" subtitle=${cluster && subtitle(cluster, overview.data)}>${switchover}<//>
    ${missing}
    ${branchesElsewhere(cluster, overview.data)}
    ${cluster ? status : html`<${Pending} error=${error} />`}
    ${overview.data ? traffic : html`<${Pending} error=${overview.error} />`}
    ${cluster && history}`;
}
