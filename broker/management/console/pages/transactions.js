// The branches of distributed transactions, and decisions by hand.

import { Button } from "../components/button.js";
import { confirmAction } from "../components/dialog.js";
import { PageHeader } from "../components/page.js";
import { PagedList } from "../components/paged-list.js";
import { badge, codeText, nameText, objectLink } from "../components/values.js";
import { useVhostPath, VhostSelector } from "../components/vhosts.js";
import { isAdministrator } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { ABSENT, bytes, dateTime, duration, plural } from "../lib/format.js";
import { html } from "../lib/vendor.js";

/** @import { Branch, Content } from "../lib/types.js" */

const STATES = {
  "in-doubt": "in doubt",
  "heuristic-commit": "committed by hand",
  "heuristic-rollback": "rolled back by hand",
};

const ACTIONS = {
  commit: {
    action: "Commit",
    done: "Committed the branch.",
    risk: `This publishes its messages and permanently removes those that it acknowledged. If the transaction manager
      rolls back the other resources, they will disagree with the broker. Check the manager's log first.`,
  },
  rollback: {
    action: "Roll back",
    done: "Rolled back the branch.",
    risk: `This permanently discards its messages and requeues those that it received. If the transaction manager
      commits the other resources, they will disagree with the broker. Check the manager's log first.`,
  },
  forget: {
    action: "Forget",
    done: "Forgot the decision.",
    risk: "Once the decision is forgotten, the transaction manager cannot detect that it differs from its own.",
  },
};

/** @type {(branch: Branch, verb: keyof typeof ACTIONS) => Content} */
function actionButton({ vhost, xid, user }, verb) {
  const { action, done, risk } = ACTIONS[verb];
  const ask = () =>
    confirmAction({
      title: `${action} branch`,
      text: html`${action} ${codeText(xid)} of ${nameText(user)}? ${risk}`,
      action,
      run: () => request("POST", path`understudy/transactions/${vhost}/${xid}/${verb}`),
      done,
    });
  return html`<${Button} kind="small danger" label="${action} ${xid}" onClick=${ask}>${action}<//>`;
}

/** @param {Branch} branch */
function content({ state, vhost, queues, publishes, settlements, bytes: size }) {
  if (state !== "in-doubt") return ABSENT;
  const figures = [plural(publishes, "publish", "publishes"), plural(settlements, "settlement"), bytes(size)];
  return html`${queues.map((name, at) => [at > 0 && ", ", objectLink("queue", vhost, name)])}
    <small>${figures.map((figure) => figure.replace(" ", "\u00a0")).join(", ")}</small>`;
}

/** @type {import("../components/table.js").Column<Branch>[]} */
const COLUMNS = [
  { label: "XID", sort: "xid", cell: ({ xid }) => html`<code class="name xid">${xid}</code>` },
  { label: "State", sort: "state", cell: ({ state, overdue }) => badge(STATES[state], overdue ? "warn" : "") },
  {
    label: "Prepared",
    sort: "prepared_ms",
    cell: (row) => html`<span class="name" title=${dateTime(row.prepared_ms)}>${duration(row.age_seconds)} ago</span>`,
  },
  { label: "User", sort: "user", cell: ({ user }) => nameText(user) },
  { label: "Virtual host", sort: "vhost", cell: ({ vhost }) => nameText(vhost) },
  { label: "Content", sort: "bytes", cell: content },
  {
    label: "Actions",
    kind: "actions",
    cell: (row) =>
      row.state === "in-doubt"
        ? [actionButton(row, "commit"), actionButton(row, "rollback")]
        : actionButton(row, "forget"),
  },
];

/** @param {Branch} branch */
const rowKey = ({ vhost, xid }) => [vhost, xid];

export function TransactionsPage() {
  const subtitle = `${isAdministrator() ? "Prepared" : "Your prepared"} XA branches wait here for their transaction
    manager. Decide one by hand only if the manager cannot.`;
  return html`<${PageHeader} title="Transactions" subtitle=${subtitle} />
    <${PagedList} target=${useVhostPath("understudy/transactions")} noun="branches" columns=${COLUMNS}
      rowKey=${rowKey} nameLabel="XID" sort="prepared_ms"><${VhostSelector} /><//>`;
}
