// Moves or redrives messages, and shows the progress.

import { Button } from "../components/button.js";
import { closeDialog, Dialog, DialogForm } from "../components/dialog.js";
import { Field } from "../components/form.js";
import { nameText } from "../components/values.js";
import { errorText, inSet, path } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { NOT_STARTED, transfer } from "../lib/transfer.js";
import { html, useLayoutEffect, useRef, useState } from "../lib/vendor.js";

/** @import { Progress } from "../lib/transfer.js" */

/** @typedef {{finished: boolean, error?: string}} Outcome */

/** @type {(progress: Progress, outcome?: Outcome) => string} */
function summary({ total, remaining, moved, skippedCount, reconnecting, answerLost }, outcome) {
  if (!outcome) {
    const figures = `${count(total - remaining)} of ${plural(total, "message")} processed.`;
    return reconnecting ? `Reconnecting… ${figures} The transfer continues when a primary answers.` : figures;
  }
  const uncertain = answerLost && moved + skippedCount < total;
  return [
    outcome.finished ? "Finished." : "Stopped.",
    `Moved ${uncertain ? "at least " : ""}${count(moved)} of ${plural(total, "message")}.`,
    skippedCount > 0 ? `Skipped ${count(skippedCount)}.` : "",
    uncertain ? "The answer to a batch was lost, so its messages are not in this count." : "",
  ].join(" ");
}

/** @param {{progress: Progress, outcome?: Outcome, onStop: () => void}} props */
function ProgressView({ progress, outcome, onStop }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => element.current?.querySelector("button")?.focus(), []);
  const skipped = progress.skipped.map(({ id, reason }) => html`<li><span class="muted">#${id} </span>${reason}</li>`);
  return html`<div class="stack" ref=${element}>
    <progress aria-label="Progress" value=${progress.total - progress.remaining}
      max=${Math.max(progress.total, 1)}></progress>
    <p role="status">${summary(progress, outcome)}</p>
    ${skipped.length > 0 && html`<ul class="fields skipped" aria-label="Skipped messages">${skipped}</ul>`}
    ${outcome?.error && html`<p class="callout bad" role="alert">${outcome.error}</p>`}
    <div class="actions"><${Button} onClick=${outcome ? closeDialog : onStop}>${outcome ? "Close" : "Stop"}<//></div>
  </div>`;
}

/**
 * Closing the dialog stops the transfer.
 * @param {{kind: "move" | "redrive", vhost: string, name: string, ids?: string[], set?: string}} props
 *   `set` selects the fragment of a fragmented queue.
 */
export function TransferDialog({ kind, vhost, name, ids, set }) {
  const [progress, setProgress] = useState(NOT_STARTED);
  const [outcome, setOutcome] = useState(/** @type {Outcome | undefined} */ (undefined));
  const [stop] = useState(() => new AbortController());
  useLayoutEffect(() => () => stop.abort(), []);

  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ destination, limit }) {
    const selection = { destination, ids, count: limit ? Number(limit) : undefined };
    const target = path`queues/${vhost}/${name}/${kind}` + inSet(set);
    let started = false;
    try {
      const finished = await transfer(target, selection, stop.signal, (next) => {
        started = true;
        setProgress(next);
      });
      setOutcome({ finished });
    } catch (error) {
      // A refused first request leaves the form open for a correction.
      if (!started) throw error;
      setOutcome({ finished: false, error: errorText(error) });
    }
  }

  const action = kind === "move" ? "Move" : "Redrive";
  const which = ids ? plural(ids.length, "selected message") : "ready messages";
  const where =
    kind === "move" ? "to another queue in the same virtual host" : "back to the queues that dead-lettered them";
  const form = html`<${DialogForm} action=${action} onSubmit=${onSubmit}>
    <p>Move ${which} from ${nameText(name)}${set && html` in ${nameText(set)}`} ${where}. Each message moves atomically.
      Keep this dialog open until it finishes.</p>
    ${kind === "move" && html`<${Field} label="Destination queue" name="destination" required />`}
    ${
      !ids &&
      html`<${Field} label="Number of messages" name="limit" type="number" min="1"
      placeholder="All" hint="The oldest go first." />`
    }
  <//>`;
  const view = html`<${ProgressView} progress=${progress} outcome=${outcome} onStop=${() => stop.abort()} />`;
  return html`<${Dialog} title="${action} messages">${progress === NOT_STARTED ? form : view}<//>`;
}
