// The virtual host selector of the lists, and the controls that depend on it.

import { path } from "../lib/api.js";
import { useCoverage } from "../lib/permissions.js";
import { usePoll } from "../lib/poll.js";
import { setParams } from "../lib/route.js";
import { createSavedStore, useStore } from "../lib/store.js";
import { html, useEffect } from "../lib/vendor.js";
import { Button } from "./button.js";
import { openDialog } from "./dialog.js";
import { Select } from "./form.js";

/** @import { Content } from "../lib/types.js" */

/** Empty for all virtual hosts. */
export const selectedVhost = createSavedStore("sessionStorage", "virtual host", "");

function useVhosts() {
  /** @type {import("../lib/poll.js").Polled<{name: string}[]>} */
  const { data } = usePoll("vhosts?columns=name&partial=true", 30_000);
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

/** @param {{only?: (vhost: string) => boolean}} props */
export function VhostField({ only = () => true }) {
  const initial = selectedVhost.get() || "/";
  const options = (useVhosts() ?? [initial]).filter(only);
  return html`<${Select} label="Virtual host" name="vhost" options=${options} initial=${initial} />`;
}

/**
 * Opens a dialog that declares a queue or an exchange. It is absent if the user may configure nothing in the list.
 * @param {{dialog: (props: {allowedIn: (vhost: string) => boolean}) => Content, children: Content}} props
 */
export function DeclareButton({ dialog, children }) {
  const coverage = useCoverage();
  /** @param {string} vhost */
  const allowedIn = (vhost) => coverage("configure", vhost) !== "none";
  const open = () => openDialog(dialog, { allowedIn });
  return allowedIn(useStore(selectedVhost)) && html`<${Button} kind="primary" onClick=${open}>${children}<//>`;
}
