// The list of virtual hosts.

import { Button } from "../components/button.js";
import { openDialog } from "../components/dialog.js";
import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { identity } from "../components/polled-table.js";
import { flagBadges, nameText } from "../components/values.js";
import { VhostDialog } from "../dialogs/vhost.js";
import { isAdministrator } from "../lib/account.js";
import { ABSENT, bytes, count, rate } from "../lib/format.js";
import { href } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @param {Record<string, number>} uses */
const largest = (uses) => Object.entries(uses).sort(([, one], [, other]) => other - one)[0]?.[0] ?? ABSENT;

/** @type {import("../components/table.js").Column<import("../dialogs/vhost.js").Vhost>[]} */
const COLUMNS = [
  {
    label: "Name",
    sort: "name",
    cell: ({ name, protected_from_deletion }) => [
      html`<a class="name" href=${href("vhost", { vhost: name, name })}>${name}</a>`,
      flagBadges({ protected: protected_from_deletion }),
    ],
  },
  { label: "Description", cell: ({ description }) => nameText(description) },
  { label: "Ready", sort: "messages_ready", kind: "number", cell: (it) => count(it.messages_ready) },
  {
    label: "Unacked",
    sort: "messages_unacknowledged",
    kind: "number",
    cell: (it) => count(it.messages_unacknowledged),
  },
  { label: "Memory", sort: "memory_bytes", kind: "number", cell: (it) => bytes(it.memory_bytes) },
  { label: "Largest use", cell: (it) => largest(it.memory_by_use ?? {}) },
  { label: "Published", kind: "number", cell: (it) => rate(it.message_stats?.publish_details?.rate) },
  { label: "Delivered", kind: "number", cell: (it) => rate(it.message_stats?.deliver_get_details?.rate) },
];

export function VhostsPage() {
  const create = html`<${Button} kind="primary" onClick=${() => openDialog(VhostDialog, {})}>Create virtual host<//>`;
  return html`<${PageHeader} title="Virtual hosts">${isAdministrator() && create}<//>
    <${PagedList} target="vhosts" noun="virtual hosts" columns=${COLUMNS} rowKey=${identity} />`;
}
