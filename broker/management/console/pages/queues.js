// The list of queues.

import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { badge, flagBadges, nameText, objectLink } from "../components/values.js";
import { DeclareButton, useVhostPath, VhostSelector } from "../components/vhosts.js";
import { CreateQueueDialog } from "../dialogs/create-queue.js";
import { count, duration, rate } from "../lib/format.js";
import { html } from "../lib/vendor.js";

/** @import { Column } from "../components/table.js" */
/** @import { Queue } from "../lib/types.js" */

/**
 * The name, with the properties that differ from an ordinary durable queue.
 * @param {Queue} queue
 */
function nameCell({ vhost, name, state, durable, exclusive, auto_delete, replication, fragments, stream }) {
  return html`${objectLink("queue", vhost, name)}
    ${state === "paused" && badge("paused", "warn")}
    ${flagBadges({ stream, transient: !durable, exclusive, "auto-delete": auto_delete, fragmented: fragments })}
    ${replication !== "all" && badge("not replicated", "warn")}`;
}

/** @type {(label: string, sort: string, cell: (queue: Queue) => string) => Column<Queue>} */
const figure = (label, sort, cell) => ({ label, sort, cell, kind: "number" });

/** @type {Column<Queue>[]} */
const COLUMNS = [
  { label: "Name", sort: "name", cell: nameCell },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  figure("Ready", "messages_ready", (queue) => count(queue.messages_ready)),
  figure("Unacked", "messages_unacknowledged", (queue) => count(queue.messages_unacknowledged)),
  figure(
    "Oldest",
    "oldest_message_age_seconds",
    (queue) => (queue.oldest_message_age_is_lower_bound ? "≥ " : "") + duration(queue.oldest_message_age_seconds),
  ),
  figure("Consumers", "consumers", (queue) => count(queue.consumers)),
  figure("Published", "message_stats.publish_details.rate", (queue) =>
    rate(queue.message_stats?.publish_details?.rate),
  ),
  figure("Delivered", "message_stats.deliver_get_details.rate", (queue) =>
    rate(queue.message_stats?.deliver_get_details?.rate),
  ),
];

/** @param {Queue} queue */
const rowKey = ({ vhost, name }) => [vhost, name];

export function QueuesPage() {
  return html`<${PageHeader} title="Queues">
      <${DeclareButton} dialog=${CreateQueueDialog}>Create queue<//>
    <//>
    <${PagedList} target=${useVhostPath("queues")} noun="queues" columns=${COLUMNS}
      rowKey=${rowKey}><${VhostSelector} /><//>`;
}
