// Creates or changes a policy or an operator policy.

import { FormDialog } from "../components/dialog.js";
import { Field, parseObject, Select } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { hasStatus, path, request } from "../lib/api.js";
import { html } from "../lib/vendor.js";

/** @typedef {{collection: string, title: string, noun: string, targets: string[]}} PolicyKind */

/** @param {string} target */
function exists(target) {
  return request("GET", target).then(
    () => true,
    (error) => (hasStatus(error, 404) ? false : Promise.reject(error)),
  );
}

/**
 * Without `policy`, it creates one.
 * @param {{kind: PolicyKind, policy?: import("../lib/types.js").Policy}} props
 */
export function PolicyDialog({ kind, policy }) {
  /** @param {import("../components/form.js").Values} values */
  async function onSubmit({ name = policy?.name ?? "", vhost = policy?.vhost ?? "", ...values }) {
    const target = kind.collection + path`/${vhost}/${name}`;
    const body = {
      pattern: values.pattern,
      "apply-to": values.applyTo,
      priority: Number(values.priority),
      definition: parseObject("Definition", values.definition),
    };
    if (!policy && (await exists(target))) throw new Error(`The ${kind.noun} ${name} already exists.`);
    await request("PUT", target, { body });
    return `Saved the ${kind.noun} ${name}.`;
  }
  return html`<${FormDialog} title=${policy ? `Edit ${policy.name}` : `Create ${kind.noun}`}
    action="Save" onSubmit=${onSubmit}>
    ${!policy && html`<${Field} label="Name" name="name" required /><${VhostField} />`}
    <${Field} label="Pattern" name="pattern" initial=${policy?.pattern}
      hint="A regular expression. If empty, it matches every name." />
    <${Select} label="Apply to" name="applyTo" options=${kind.targets} initial=${policy?.["apply-to"]} />
    <${Field} label="Priority" name="priority" type="number" required initial=${String(policy?.priority ?? 0)} />
    <${Field} label="Definition" name="definition" rows=${4} required
      initial=${policy && JSON.stringify(policy.definition, null, 2)}
      hint='A JSON object, such as {"max-length": 1000}. A limit can drop messages from existing queues.' />
  <//>`;
}
