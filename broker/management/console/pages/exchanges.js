// The list of exchanges.

import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { flagBadges, nameText, objectLink } from "../components/values.js";
import { DeclareButton, useVhostPath, VhostSelector } from "../components/vhosts.js";
import { CreateExchangeDialog } from "../dialogs/create-exchange.js";
import { count } from "../lib/format.js";
import { html } from "../lib/vendor.js";

/** @import { Exchange } from "../lib/types.js" */

/** @param {Exchange} exchange */
function nameCell({ vhost, name, durable, auto_delete, internal }) {
  return [
    objectLink("exchange", vhost, name),
    flagBadges({ transient: !durable, "auto-delete": auto_delete, internal }),
  ];
}

/** @type {import("../components/table.js").Column<Exchange>[]} */
const COLUMNS = [
  { label: "Name", sort: "name", cell: nameCell },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  { label: "Type", sort: "type", cell: ({ type }) => type },
  { label: "Policy", cell: ({ policy }) => nameText(policy) },
  { label: "Delayed messages", sort: "messages_delayed", kind: "number", cell: (row) => count(row.messages_delayed) },
];

/** @param {Exchange} exchange */
const rowKey = ({ vhost, name }) => [vhost, name];

export function ExchangesPage() {
  return html`<${PageHeader} title="Exchanges">
      <${DeclareButton} dialog=${CreateExchangeDialog}>Create exchange<//>
    <//>
    <${PagedList} target=${useVhostPath("exchanges")} noun="exchanges" columns=${COLUMNS}
      rowKey=${rowKey}><${VhostSelector} /><//>`;
}
