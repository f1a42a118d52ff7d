// Saves whole messages in a file, one JSON object per line.

import { Button } from "../components/button.js";
import { closeDialog, Dialog } from "../components/dialog.js";
import { errorText, path } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { fetchWhole } from "../lib/search.js";
import { html, useLayoutEffect, useState } from "../lib/vendor.js";

/**
 * Closing the dialog stops the download.
 * @param {{vhost: string, name: string, messages: import("../lib/search.js").Listed[]}} props
 */
export function DownloadDialog({ vhost, name, messages }) {
  const [done, setDone] = useState(0);
  const [outcome, setOutcome] = useState(/** @type {{saved: number, problem?: string} | undefined} */ (undefined));

  /** @param {AbortSignal} stop */
  async function download(stop) {
    /** @type {Blob[]} */
    const lines = [];
    for (const [index, message] of messages.entries()) {
      const line = await fetchWhole(path`queues/${vhost}/${name}`, message, stop);
      if (line) lines.push(line);
      setDone(index + 1);
    }
    if (lines.length > 0 && !stop.aborted) {
      const href = URL.createObjectURL(new Blob(lines, { type: "application/jsonl" }));
      stop.addEventListener("abort", () => URL.revokeObjectURL(href));
      Object.assign(document.createElement("a"), { href, download: `${name}.jsonl` }).click();
    }
    const gone = messages.length - lines.length;
    setOutcome({ saved: lines.length, problem: gone > 0 ? `${plural(gone, "message")} had left the queue.` : "" });
  }
  useLayoutEffect(() => {
    const stop = new AbortController();
    download(stop.signal).catch((error) => setOutcome({ saved: 0, problem: errorText(error) }));
    return () => stop.abort();
  }, []);

  const figures = `${count(outcome?.saved ?? done)} of ${plural(messages.length, "message")}`;
  return html`<${Dialog} title="Download messages">
    <div class="stack">
      <progress aria-label="Progress" value=${done} max=${messages.length}></progress>
      <p role="status">${outcome ? "Saved" : "Read"} ${figures}.</p>
      ${outcome?.problem && html`<p class="callout bad" role="alert">${outcome.problem}</p>`}
      <div class="actions"><${Button} onClick=${closeDialog}>${outcome ? "Close" : "Cancel"}<//></div>
    </div>
  <//>`;
}
