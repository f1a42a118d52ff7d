// One queue: its figures, messages, consumers, bindings and settings.

import { Bindings } from "../components/bindings.js";
import { Button } from "../components/button.js";
import { Chart } from "../components/chart.js";
import { confirmAction, openDialog } from "../components/dialog.js";
import { Messages } from "../components/messages.js";
import { Card, Figures, PageHeader, Pending } from "../components/page.js";
import { StoredOffsets } from "../components/stream.js";
import { Table } from "../components/table.js";
import { facts, fieldList, flagBadges, nameText } from "../components/values.js";
import { PublishDialog } from "../dialogs/publish.js";
import { TransferDialog } from "../dialogs/transfer.js";
import { hasStatus, path, request } from "../lib/api.js";
import { bytes, count, duration, plural, rate } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { navigate, route, setParams } from "../lib/route.js";
import { useStore } from "../lib/store.js";
import { html, useMemo } from "../lib/vendor.js";

/** @import { Consumer, Fragment, Queue } from "../lib/types.js" */

const TABS = { summary: "Summary", messages: "Messages", consumers: "Consumers", bindings: "Bindings" };

const REPLICATION = {
  all: "Messages and configuration",
  configuration: "Configuration only. A change of primary loses the messages.",
  none: "None. A change of primary deletes the queue and its messages.",
};

/** @type {import("../components/table.js").Column<Consumer>[]} */
const CONSUMER_COLUMNS = [
  {
    label: "Consumer tag",
    cell: (row) => [
      nameText(row.consumer_tag),
      flagBadges({ exclusive: row.exclusive, waiting: row.active === false }),
    ],
  },
  { label: "Channel", cell: (row) => nameText(row.channel_details?.name) },
  { label: "User", cell: (row) => nameText(row.channel_details?.user) },
  { label: "Acknowledgement", cell: (row) => (row.ack_required ? "Manual" : "Automatic") },
  {
    label: "Prefetch",
    kind: "number",
    cell: (row) => (row.prefetch_count === 0 ? "Unlimited" : count(row.prefetch_count)),
  },
];

/** @type {import("../components/table.js").Column<Fragment>[]} */
const FRAGMENT_COLUMNS = [
  { label: "Set", cell: ({ set }) => nameText(set) },
  { label: "Ready", kind: "number", cell: (row) => count(row.messages_ready) },
  { label: "Unacked", kind: "number", cell: (row) => count(row.messages_unacknowledged) },
  { label: "Size", kind: "number", cell: (row) => bytes(row.message_bytes) },
  { label: "Consumers", kind: "number", cell: (row) => count(row.consumers) },
];

/**
 * The set whose fragment is browsed, moved and redriven, if the queue is fragmented.
 * @param {Queue} queue
 */
function useFragment({ fragments = [] }) {
  const chosen = useStore(route).params.get("set");
  return (fragments.find(({ set }) => set === chosen) ?? fragments[0])?.set;
}

/** @param {{queue: Queue}} props */
function FragmentSelector({ queue }) {
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const onChange = (event) => setParams({ set: event.currentTarget.value });
  return html`<select aria-label="Fragment" value=${useFragment(queue)} onChange=${onChange}>
    ${queue.fragments?.map(({ set }) => html`<option key=${set} value=${set}>Fragment in ${set}</option>`)}
  </select>`;
}

/** @param {Consumer} consumer */
const consumerKey = ({ channel_details, consumer_tag }) => [channel_details?.name, consumer_tag];

/** @param {{queue: Queue}} props */
function Actions({ queue }) {
  const { vhost, name, messages_ready, messages_unacknowledged } = queue;
  const target = path`queues/${vhost}/${name}`;
  const set = useFragment(queue);
  const purge = () =>
    confirmAction({
      title: "Purge queue",
      text: html`Permanently delete all ready messages in ${set && "every fragment of "}${nameText(name)}?
        It has ${count(messages_ready)} now.`,
      action: "Purge",
      run: () => request("DELETE", `${target}/contents`),
      done: `Purged the queue ${name}.`,
    });
  const branches =
    queue.xa_branches &&
    `It is used by ${plural(queue.xa_branches, "XA branch", "XA branches")} in doubt, whose messages for it are lost
    even on commit.`;
  const remove = () =>
    confirmAction({
      title: "Delete queue",
      text: html`Permanently delete ${nameText(name)} and
        its ${plural(messages_ready + messages_unacknowledged, "message")}? ${branches}`,
      action: "Delete",
      run: () => request("DELETE", target).then(() => navigate("queues")),
      done: `Deleted the queue ${name}.`,
    });
  const removals = html`
    <${Button} onClick=${() => openDialog(TransferDialog, { kind: "move", vhost, name, set })}>Move<//>
    <${Button} onClick=${() => openDialog(TransferDialog, { kind: "redrive", vhost, name, set })}>Redrive<//>
    <${Button} kind="danger" onClick=${purge}>Purge<//>`;
  return html`<${Button} onClick=${() => openDialog(PublishDialog, { vhost, queue: name })}>Publish<//>
    ${set && html`<${FragmentSelector} queue=${queue} />`}
    ${!queue.stream && removals}
    <${Button} kind="danger" onClick=${remove}>Delete<//>`;
}

/**
 * The broker keeps no history per queue, so each answer adds one point.
 * @param {{queue: Queue}} props
 */
function Summary({ queue }) {
  const received = useMemo(() => Date.now(), [queue]);
  /** @type {(label: string, now?: number) => unknown} */
  const line = (label, now) => ({ label, now, points: [[received, now ?? null]] });
  const stats = queue.message_stats;
  const traffic = [
    line("Published", stats?.publish_details?.rate),
    line("Delivered", stats?.deliver_get_details?.rate),
    line("Acknowledged", stats?.ack_details?.rate),
  ];
  const depth = queue.stream
    ? [line("Retained", queue.messages_ready)]
    : [line("Ready", queue.messages_ready), line("Unacknowledged", queue.messages_unacknowledged)];
  const { durable, exclusive, auto_delete } = queue;
  const flags = flagBadges({ durable, transient: !durable, exclusive, "auto-delete": auto_delete });
  const settings = facts({
    Type: html`<span>${queue.type}</span>${flags}`,
    ...(queue.set && { Set: nameText(queue.set) }),
    Replication: REPLICATION[queue.replication],
    Arguments: fieldList(queue.arguments),
    Policy: nameText(queue.policy),
    "Operator policy": nameText(queue.operator_policy),
    "Effective policy": fieldList(queue.effective_policy_definition),
  });
  const fragments = html`<${Card} title="Fragments">
    <${Table} label="Fragments" columns=${FRAGMENT_COLUMNS} rows=${queue.fragments}
      rowKey=${(/** @type {Fragment} */ { set }) => set} empty="There are no fragments." />
  <//>`;
  return html`<div class="columns">
      <${Chart} title="Message rates" lines=${traffic} format=${rate} />
      <${Chart} title="Queued messages" lines=${depth} format=${count} />
    </div>
    ${queue.fragments && fragments}
    ${queue.stream && html`<${StoredOffsets} stream=${queue.stream} />`}
    <${Card} title="Settings">${settings}<//>`;
}

/** @param {{queue: Queue}} props */
function Details({ queue }) {
  const { vhost, name, stream } = queue;
  const set = useFragment(queue);
  const chosen = useStore(route).params.get("tab") ?? "";
  const tab = Object.hasOwn(TABS, chosen) ? chosen : "summary";
  const figures = {
    [stream ? "Retained" : "Ready"]: count(queue.messages_ready),
    ...(stream
      ? { "First offset": count(stream.first_offset), "Next offset": count(stream.next_offset) }
      : { Unacknowledged: count(queue.messages_unacknowledged) }),
    "Oldest message": duration(queue.oldest_message_age_seconds),
    Size: bytes(queue.message_bytes),
    Consumers: count(queue.consumers),
    ...(stream && stream.overtaken_readers > 0 && { "Overtaken readers": count(stream.overtaken_readers) }),
    ...(queue.dead_letters_waiting > 0 && { "Dead letters waiting": count(queue.dead_letters_waiting) }),
  };
  const tabs = Object.entries(TABS).map(
    ([id, label]) =>
      html`<button type="button" aria-current=${id === tab} onClick=${() => setParams({ tab: id })}>${label}</button>`,
  );
  const consumers = html`<${Card} title="Consumers">
    <${Table} label="Consumers" columns=${CONSUMER_COLUMNS} rows=${queue.consumer_details ?? []} rowKey=${consumerKey}
      empty="There are no consumers." />
  <//>`;
  const bindings = html`<${Bindings} title="Bindings" target=${path`queues/${vhost}/${name}/bindings`}
    add=${{ vhost, queue: name }} />`;
  // The summary stays mounted, so that its charts keep their points.
  return html`<${Figures} items=${figures} />
    <nav class="tabs" aria-label="Queue">${tabs}</nav>
    <div class="stack" hidden=${tab !== "summary"}><${Summary} queue=${queue} /></div>
    ${tab === "messages" && html`<${Messages} key=${set} vhost=${vhost} name=${name} set=${set} stream=${stream} />`}
    ${tab === "consumers" && consumers}
    ${tab === "bindings" && bindings}`;
}

/** @param {{vhost: string, name: string}} props */
export function QueuePage({ vhost, name }) {
  /** @type {import("../lib/poll.js").Polled<Queue>} */
  const { data, error, cause } = usePoll(path`queues/${vhost}/${name}`);
  const pending = html`<${Pending} error=${hasStatus(cause, 404) ? "This queue does not exist." : error} />`;
  return html`<${PageHeader} title=${name} parent=${{ page: "queues", label: "Queues" }}
      subtitle=${html`${data?.stream ? "Stream" : "Queue"} in the virtual host ${nameText(vhost)}`}>
      ${data && html`<${Actions} queue=${data} />`}
    <//>
    ${data ? html`<${Details} queue=${data} />` : pending}`;
}
