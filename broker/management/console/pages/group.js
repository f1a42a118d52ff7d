// The cluster map of a group: its sets, and where each virtual host is.

import { Button } from "../components/button.js";
import { confirmAction, openDialog } from "../components/dialog.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { Table } from "../components/table.js";
import { badge, nameText } from "../components/values.js";
import { MoveVhostDialog, movePath } from "../dialogs/move-vhost.js";
import { isAdministrator } from "../lib/account.js";
import { request } from "../lib/api.js";
import { ABSENT, bytes, count, plural } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { href } from "../lib/route.js";
import { html } from "../lib/vendor.js";

/** @import { Column } from "../components/table.js" */
/** @import { Content, Group, Move, PlacedVhost, ResourceSet } from "../lib/types.js" */

const STATES = /** @type {const} */ ({
  joining: ["Joining", "accent"],
  active: ["Active", "good"],
  draining: ["Draining", "warn"],
  drained: ["Drained", ""],
});

const PHASES = { copying: "Copying to", paused: "Paused, moving to", sealed: "Handing over to" };

/** @type {(problem: string | null) => Content} */
const problemText = (problem) => problem && html`<p class="muted">${problem}</p>`;

/** @param {ResourceSet} set */
function stateCell({ state, reachable, problem }) {
  const [label, tone] = STATES[state] ?? [state, ""];
  return html`${badge(label, tone)} ${!reachable && badge("Unreachable", "bad")}${problemText(problem)}`;
}

/** @type {(group: Group) => Column<ResourceSet>[]} */
const setColumns = ({ catalog }) => [
  {
    label: "Set",
    cell: ({ name }) => html`<a class="name" href=${href("overview", { set: name })}>${name}</a>
      ${name === catalog && badge("catalog")}`,
  },
  { label: "State", cell: stateCell },
  { label: "Primary", cell: ({ primary }) => nameText(primary) },
  { label: "Virtual hosts", kind: "number", cell: ({ vhosts }) => count(vhosts) },
  { label: "Queues", kind: "number", cell: ({ queues }) => count(queues) },
  { label: "Messages", kind: "number", cell: ({ messages }) => count(messages) },
  { label: "Size", kind: "number", cell: (set) => bytes(set.bytes) },
  { label: "Connections", kind: "number", cell: ({ connections }) => count(connections) },
];

/** @param {Move} move */
function moveCell({ to, phase, bytes_copied, bytes_left, attempts, problem }) {
  const total = bytes_copied + bytes_left;
  return html`<p>${PHASES[phase] ?? phase} ${nameText(to)}</p>
    <progress aria-label="Move to ${to}" value=${bytes_copied} max=${Math.max(total, 1)}></progress>
    <p class="muted">${bytes(bytes_copied)} of ${bytes(total)}${attempts > 1 && `, attempt ${attempts}`}</p>
    ${problemText(problem)}`;
}

/** @type {Column<PlacedVhost>[]} */
const VHOST_COLUMNS = [
  { label: "Virtual host", cell: ({ name }) => nameText(name) },
  { label: "Set", cell: ({ set, spread }) => (spread ? badge("Spread over all sets", "accent") : nameText(set)) },
  { label: "Messages", kind: "number", cell: ({ messages }) => count(messages) },
  { label: "Size", kind: "number", cell: (vhost) => bytes(vhost.bytes) },
  { label: "Connections", kind: "number", cell: ({ connections }) => count(connections) },
  { label: "Move", cell: ({ move }) => (move ? moveCell(move) : ABSENT) },
];

/** @type {(group: Group, vhost: PlacedVhost) => Content} */
function actions({ sets }, { name, set, move }) {
  if (move) {
    const cancel = () =>
      confirmAction({
        title: "Cancel the move",
        text: html`Keep ${nameText(name)} in ${nameText(set)}, and discard the copy in ${nameText(move.to)}?`,
        action: "Cancel the move",
        run: () => request("DELETE", movePath(name)),
        done: `Cancelled the move of ${name}.`,
      });
    return html`<${Button} kind="small danger" label="Cancel the move of ${name}" disabled=${move.phase === "sealed"}
      onClick=${cancel}>Cancel<//>`;
  }
  const targets = sets.filter((other) => other.state === "active" && other.name !== set).map((other) => other.name);
  const open = () => openDialog(MoveVhostDialog, { name, targets });
  return set && targets.length > 0 && html`<${Button} kind="small" label="Move ${name}" onClick=${open}>Move<//>`;
}

/** @param {{name: string}} row */
const rowKey = ({ name }) => name;

/** @param {{group: Group}} props */
function ClusterMap({ group }) {
  /** @type {Column<PlacedVhost>} */
  const buttons = { label: "Actions", kind: "actions", cell: (vhost) => actions(group, vhost) };
  return html`<${Card} title="Resource sets">
      <${Table} label="Resource sets" columns=${setColumns(group)} rows=${group.sets} rowKey=${rowKey}
        empty="There are no sets." />
    <//>
    <${Card} title="Virtual hosts">
      <${Table} label="Virtual hosts" columns=${isAdministrator() ? [...VHOST_COLUMNS, buttons] : VHOST_COLUMNS}
        rows=${group.vhosts} rowKey=${rowKey} empty="There are no virtual hosts." />
    <//>`;
}

export function GroupPage() {
  /** @type {import("../lib/poll.js").Polled<Group>} */
  const { data, error } = usePoll("understudy/group");
  const subtitle =
    data && `${plural(data.sets.length, "resource set")} · ${plural(data.vhosts.length, "virtual host")}`;
  return html`<${PageHeader} title="Cluster map" subtitle=${subtitle} />
    ${data ? html`<${ClusterMap} group=${data} />` : html`<${Pending} error=${error} />`}`;
}
