// The links and definitions of one name: a shovel, a federated queue or exchange, or an upstream with its links.

import { Button } from "../components/button.js";
import { confirmAction } from "../components/dialog.js";
import { linkName, parameterActions, stateBadge, TONES } from "../components/links.js";
import { Card, PageHeader, Pending } from "../components/page.js";
import { SETTINGS_INTERVAL_MS } from "../components/polled-table.js";
import { facts, fieldList, nameText, objectLink } from "../components/values.js";
import { isAdministrator, isMonitor, isPolicymaker } from "../lib/account.js";
import { path, request } from "../lib/api.js";
import { count, dateTime, plural } from "../lib/format.js";
import { SHOVEL, settingText, TYPE_NAMES, UPSTREAM } from "../lib/links.js";
import { usePoll } from "../lib/poll.js";
import { html } from "../lib/vendor.js";

/** @import { Link, LinkKind, Parameter } from "../lib/links.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @typedef {{vhost: string, name: string}} Props */

/** An upstream can have hundreds. */
const MAX_SHOWN = 10;

/** @param {Link} link */
function restartButton({ vhost, name, id }) {
  const ask = () =>
    confirmAction({
      title: "Restart link",
      text: html`Restart ${nameText(name)}? Messages in flight may arrive twice.`,
      action: "Restart",
      // This route takes any kind of link, and ignores the node.
      run: () => request("DELETE", path`federation-links/vhost/${vhost}/${id}/primary/restart`),
      done: `Restarted ${name}.`,
    });
  return isAdministrator() && html`<${Button} kind="small" label="Restart ${name}" onClick=${ask}>Restart<//>`;
}

/** @param {Link} link */
function statusCard(link) {
  const { vhost, name, type, upstream, problem, remedy, state, set } = link;
  const title = upstream ? `${TYPE_NAMES[type]} ${name}, from ${upstream}${set ? ` in ${set}` : ""}` : "Status";
  const trouble = html`<div class="callout link-problem ${TONES[state]}">
    <strong>Last error</strong><p>${problem}</p>
    ${remedy && html`<strong>What to do</strong><p>${remedy}</p>`}
  </div>`;
  return html`<${Card} key="${link.id} ${set}" title=${title} actions=${restartButton(link)}>
    ${problem && trouble}
    ${facts({
      State: [stateBadge(link), state === "failing" && html`<span class="muted"> It keeps trying.</span>`],
      ...((type === "queue" || type === "exchange") && { [`Local ${type}`]: objectLink(type, vhost, name) }),
      ...(upstream && type !== "fragment" && { Upstream: linkName({ vhost, name: upstream }) }),
      Source: nameText(settingText(link.source)),
      Destination: nameText(settingText(link.destination)),
      Started: dateTime(link.started_at),
      Forwarded: count(link.forwarded),
      "In flight": count(link.unacknowledged),
      ...(set && { Set: nameText(set) }),
    })}
  <//>`;
}

/** @param {Props} props */
function Statuses({ vhost, name }) {
  /** @type {Polled<Link[]>} */
  const { data, error } = usePoll(path`understudy/links/${vhost}`);
  if (!data) return html`<${Pending} error=${error} />`;
  const links = data.filter((link) => link.name === name || link.upstream === name);
  if (links.length === 0) return html`<p class="callout">No link has this name or uses it as its upstream.</p>`;
  links.sort((one, other) => Number(!one.problem) - Number(!other.problem));
  const more = links.length - MAX_SHOWN;
  return html`${links.slice(0, MAX_SHOWN).map(statusCard)}
    ${more > 0 && html`<p class="muted">The Links page has ${plural(more, "more link")}.</p>`}`;
}

/** @param {Props & {kind: LinkKind}} props */
function Definition({ kind, vhost, name }) {
  /** @type {Polled<Parameter[]>} */
  const { data, error } = usePoll(path`parameters/${kind.component}/${vhost}`, SETTINGS_INTERVAL_MS);
  const parameter = data?.find((it) => it.name === name);
  if (!parameter) return error && html`<${Pending} error=${error} />`;
  const { ...others } = parameter.value;
  const known = kind.settings.filter(({ key }) => key in others);
  for (const { key } of known) delete others[key];
  const usage = html`A policy with <code>${JSON.stringify({ [UPSTREAM.component]: name })}</code> federates the queues and exchanges that it matches.`;
  return html`<${Card} title="Settings of the ${kind.noun}" actions=${parameterActions(kind, parameter)}>
    ${facts({
      ...Object.fromEntries(known.map(({ key, label }) => [label, nameText(settingText(parameter.value[key]))])),
      "Other settings": fieldList(others),
      ...(kind === UPSTREAM && { Use: usage }),
    })}
  <//>`;
}

/** @param {Props} props */
export function LinkPage({ vhost, name }) {
  const hidden = html`<p class="muted">You need the tag monitoring to see the state of a link.</p>`;
  return html`<${PageHeader} title=${name} parent=${{ page: "links", label: "Links" }}
      subtitle=${html`Link in the virtual host ${nameText(vhost)}`} />
    ${isMonitor() ? html`<${Statuses} vhost=${vhost} name=${name} />` : hidden}
    ${isPolicymaker() && [SHOVEL, UPSTREAM].map((kind) => html`<${Definition} ...${{ kind, vhost, name }} />`)}`;
}
