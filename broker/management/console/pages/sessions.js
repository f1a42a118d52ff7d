// The list of client sessions.

import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { badge, nameText } from "../components/values.js";
import { ABSENT, count, duration } from "../lib/format.js";
import { href } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @import { Session } from "../lib/types.js" */

/** @param {Session} session */
const connectionLink = ({ connection }) =>
  connection ? html`<a class="name" href=${href("connections", { filter: connection })}>${connection}</a>` : ABSENT;

/** @type {import("../components/table.js").Column<Session>[]} */
const COLUMNS = [
  { label: "ID", cell: ({ id }) => id },
  { label: "State", sort: "state", cell: ({ state }) => badge(state, state === "attached" ? "good" : "warn") },
  { label: "Connection", cell: connectionLink },
  { label: "User", sort: "user", cell: ({ user }) => nameText(user) },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  { label: "Channels", sort: "channels", kind: "number", cell: ({ channels }) => count(channels) },
  { label: "Consumers", sort: "consumers", kind: "number", cell: ({ consumers }) => count(consumers) },
  {
    label: "Unacked",
    sort: "messages_unacknowledged",
    kind: "number",
    cell: (row) => count(row.messages_unacknowledged),
  },
  { label: "Timeout", kind: "number", cell: ({ timeout_ms }) => duration(timeout_ms / 1000) },
];

/** @param {Session} session */
const rowKey = ({ id }) => id;

export function SessionsPage() {
  return html`<${PageHeader} title="Sessions"
      subtitle="A session keeps a gateway or Rust library client connected through a change of primary." />
    <${PagedList} target="understudy/sessions" noun="sessions" columns=${COLUMNS} rowKey=${rowKey} named=${false} />`;
}
