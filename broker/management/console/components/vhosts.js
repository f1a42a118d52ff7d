// The virtual host selector of the lists, and the corresponding form field.

import { path } from "../lib/api.js";
import { usePoll } from "../lib/poll.js";
import { setParams } from "../lib/route.js";
import { createSavedStore, useStore } from "../lib/store.js";
import { html, useEffect } from "../lib/vendor.js";
import { Select } from "./form.js";

/** Empty for all virtual hosts. */
export const selectedVhost = createSavedStore("sessionStorage", "virtual host", "");

function useVhosts() {
  /** @type {import("../lib/poll.js").Polled<{name: string}[]>} */
  const { data } = usePoll("vhosts?columns=name", 30_000);
  return data?.map(({ name }) => name).sort();
}

/**
 * The path of a collection, limited to the selected virtual host.
 * @param {string} collection
 */
export function useVhostPath(collection) {
  const vhost = useStore(selectedVhost);
  return vhost ? collection + path`/${vhost}` : collection;
}

export function VhostSelector() {
  const names = useVhosts();
  const selected = useStore(selectedVhost);
  const gone = selected !== "" && names !== undefined && !names.includes(selected);
  useEffect(() => {
    if (gone) selectedVhost.set("");
  }, [gone]);
  /** @param {{currentTarget: HTMLSelectElement}} event */
  function onChange(event) {
    selectedVhost.set(event.currentTarget.value);
    setParams({ page: "" });
  }
  return html`<select aria-label="Virtual host" value=${selected} onChange=${onChange}>
    <option value="">All virtual hosts</option>
    ${names?.map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
  </select>`;
}

export function VhostField() {
  const initial = selectedVhost.get() || "/";
  return html`<${Select} label="Virtual host" name="vhost" options=${useVhosts() ?? [initial]} initial=${initial} />`;
}
