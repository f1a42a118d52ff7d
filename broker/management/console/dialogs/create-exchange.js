// Declares an exchange.

import { ArgumentsField } from "../components/arguments.js";
import { FormDialog } from "../components/dialog.js";
import { Checkbox, Field, parseObject, Select } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { path, put } from "../lib/api.js";
import { DELAYED, EXCHANGE, HASH } from "../lib/arguments.js";
import { navigate } from "../lib/route.js";
import { html, useState } from "../lib/vendor.js";

const ROUTING_TYPES = ["direct", "fanout", "topic", "headers"];
const TYPES = [...ROUTING_TYPES, "x-delayed-message", "x-consistent-hash", "x-modulus-hash", "x-message-deduplication"];

/** @type {Record<string, typeof EXCHANGE>} */
const OF_TYPE = { "x-consistent-hash": HASH, "x-delayed-message": DELAYED };

/** @param {import("../components/form.js").Values} values */
async function create({ vhost, name, type, delayedType, durable, autoDelete, internal, args }) {
  const body = {
    type,
    durable: Boolean(durable),
    auto_delete: Boolean(autoDelete),
    internal: Boolean(internal),
    arguments: { "x-delayed-type": delayedType, ...parseObject("Arguments", args) },
  };
  const notice = await put(path`exchanges/${vhost}/${name}`, body, `Declared the exchange ${name}.`);
  navigate("exchange", { vhost, name });
  return notice;
}

/** @param {{allowedIn: (vhost: string) => boolean}} props */
export function CreateExchangeDialog({ allowedIn }) {
  const [type, setType] = useState(TYPES[0]);
  return html`<${FormDialog} title="Create exchange" action="Create" onSubmit=${create}>
    <${Field} label="Name" name="name" required />
    <${VhostField} only=${allowedIn} />
    <${Select} label="Type" name="type" options=${TYPES} onChange=${setType} />
    ${
      type === "x-delayed-message" &&
      html`<${Select} label="Routing after the delay"
      name="delayedType" options=${ROUTING_TYPES} />`
    }
    <${Checkbox} label="Durable" name="durable" initial />
    <${Checkbox} label="Delete when the last binding is removed" name="autoDelete" />
    <${Checkbox} label="Internal: clients cannot publish to it" name="internal" />
    <${ArgumentsField} known=${[...(OF_TYPE[type] ?? []), ...EXCHANGE]} />
  <//>`;
}
