// Declares a queue.

import { ArgumentsField } from "../components/arguments.js";
import { FormDialog } from "../components/dialog.js";
import { Checkbox, Field, parseObject } from "../components/form.js";
import { VhostField } from "../components/vhosts.js";
import { path, put } from "../lib/api.js";
import { QUEUE, STREAM } from "../lib/arguments.js";
import { navigate } from "../lib/route.js";
import { html, useState } from "../lib/vendor.js";

/** @param {import("../components/form.js").Values} values */
async function create({ vhost, name, durable, autoDelete, stream, args }) {
  const body = {
    durable: Boolean(durable),
    auto_delete: Boolean(autoDelete),
    arguments: { ...parseObject("Arguments", args), ...(stream && { "x-queue-type": "stream" }) },
  };
  const notice = await put(path`queues/${vhost}/${name}`, body, `Declared the queue ${name}.`);
  navigate("queue", { vhost, name });
  return notice;
}

/** @param {{allowedIn: (vhost: string) => boolean}} props */
export function CreateQueueDialog({ allowedIn }) {
  const [stream, setStream] = useState(false);
  return html`<${FormDialog} title="Create queue" action="Create" onSubmit=${create}>
    <${Field} label="Name" name="name" required />
    <${VhostField} only=${allowedIn} />
    <${Checkbox} label="Durable" name="durable" initial />
    <${Checkbox} label="Delete when the last consumer leaves" name="autoDelete" />
    <${Checkbox} label="Stream: keep messages after they are read" name="stream" onChange=${setStream} />
    <${ArgumentsField} known=${stream ? STREAM : QUEUE} />
  <//>`;
}
