// The workloads of ../program.py with rhea, in one session. An error event has no handler, so Node.js exits with status 1.

const { on, once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const rhea = require("rhea");

const BATCH = 10;
const PAUSE_MS = 5;

let stopping = false;
let closing = false;

const connection = rhea.connect({
  host: "127.0.0.1",
  port: Number(process.argv[2]),
  username: "guest",
  password: "guest",
  reconnect: false,
});

/** @param {number} number */
function body(number) {
  return String(number).padEnd(number % 100 === 99 ? 200_000 : 100);
}

/** @type {(stage: string, number?: number, redelivered?: boolean) => void} */
function report(stage, number = 0, redelivered = false) {
  process.stdout.write(`${stage} ${number} ${redelivered}\n`);
}

/** @type {(stage: string, message: import("rhea").Message) => void} */
function reportMessage(stage, message) {
  const number = Number(message.body);
  if (message.body !== body(number)) throw new Error(`the body of message ${number} is damaged`);
  report(stage, number, !message.first_acquirer);
}

async function publish() {
  const sender = connection.open_sender("rhea.stream");
  const accepted = on(sender, "accepted");
  for (let first = 0; !stopping; first += BATCH) {
    const batch = Array.from({ length: BATCH }, (_, offset) => first + offset);
    for (const number of batch) sender.send({ durable: true, body: body(number) }, String(number));
    for (const _ of batch) report("stream confirmed", Number((await accepted.next()).value[0].delivery.tag));
    await sleep(PAUSE_MS);
  }
  report("stream stopped");
}

async function call() {
  const sender = connection.open_sender("rhea.rpc");
  const replies = connection.open_receiver({ source: { address: "", dynamic: true } });
  replies.on("message", ({ message }) => reportMessage("rpc answered", message));
  await once(replies, "receiver_open");
  for (let number = 0; !stopping; number++) {
    report("rpc called", number);
    sender.send({ reply_to: replies.source.address, body: body(number) });
    await once(replies, "message");
    await sleep(PAUSE_MS);
  }
  report("rpc stopped");
}

for (const event of ["disconnected", "connection_close", "rejected", "released"]) {
  connection.on(event, () => {
    if (!closing || connection.error) throw new Error(`${event}: ${JSON.stringify(connection.error)}`);
  });
}
const responder = connection.open_sender({ target: { address: "" } });
connection.open_receiver("rhea.stream").on("message", ({ message }) => reportMessage("stream received", message));
connection.open_receiver("rhea.rpc").on("message", ({ message }) => {
  responder.send({ to: message.reply_to, body: message.body });
  reportMessage("rpc served", message);
});
void publish();
void call();
process.stdin.on("data", () => {
  stopping = true;
});
process.stdin.on("end", () => {
  closing = true;
  connection.close();
});
