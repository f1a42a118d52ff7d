// The workloads of ../program.py with amqplib: one connection, and one channel for each role.
// An 'error' event or a rejected promise has no handler, so Node.js exits with status 1.

const { EventEmitter, on, once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const amqp = require("amqplib");

/** @typedef {import("amqplib").Channel} Channel */
/** @typedef {import("amqplib").ConsumeMessage} Message */

const PREFETCH = 50;
const BATCH = 10;
const CIRCULATING = 5;
const PAUSE_MS = 5;
const PERSISTENT = { persistent: true };

let stopping = false;
let closing = false;

/** @type {(workload: string, stage: string, number?: number, message?: Message) => void} */
function report(workload, stage, number = 0, message = undefined) {
  process.stdout.write(`${workload} ${stage} ${number} ${message?.fields.redelivered ?? false}\n`);
}

/** @param {number} number */
function body(number) {
  return Buffer.from(String(number).padEnd(number % 100 === 99 ? 200_000 : 100));
}

/** @param {Message} message */
function numberOf(message) {
  const number = Number(message.content.toString());
  if (!message.content.equals(body(number))) throw new Error(`the body of message ${number} is damaged`);
  return number;
}

/** @type {(channel: Channel, name: string) => Promise<string>} */
async function declare(channel, name) {
  return (await channel.assertQueue(`amqplib.${name}`, { durable: true })).queue;
}

/** @type {(channel: Channel, queue: string, noAck?: boolean) => Promise<AsyncIterableIterator<Message[]>>} */
async function consume(channel, queue, noAck = false) {
  const emitter = new EventEmitter();
  const deliveries = on(emitter, "message");
  /** @param {Message | null} message */
  const receive = (message) =>
    message ? emitter.emit("message", message) : emitter.emit("error", new Error(`${queue}: consumer cancelled`));
  await channel.prefetch(PREFETCH);
  await channel.consume(queue, receive, { noAck });
  return deliveries;
}

/** @param {import("amqplib").ConfirmChannel} channel */
async function publish(channel) {
  const queue = await declare(channel, "stream");
  for (let first = 0; !stopping; first += BATCH) {
    const batch = Array.from({ length: BATCH }, (_, offset) => first + offset);
    for (const number of batch) channel.sendToQueue(queue, body(number), PERSISTENT);
    await channel.waitForConfirms();
    for (const number of batch) report("stream", "confirmed", number);
    await sleep(PAUSE_MS);
  }
  report("stream", "stopped");
}

/** @type {(channel: Channel, workload: string) => Promise<void>} */
async function receive(channel, workload) {
  for await (const [message] of await consume(channel, await declare(channel, workload))) {
    channel.ack(message);
    report(workload, "received", numberOf(message), message);
  }
}

/** @type {(channel: Channel, workload: string) => Promise<void>} */
async function serve(channel, workload) {
  for await (const [request] of await consume(channel, await declare(channel, workload))) {
    const { replyTo, correlationId } = request.properties;
    channel.sendToQueue(replyTo, request.content, { correlationId });
    channel.ack(request);
    report(workload, "served", numberOf(request), request);
  }
}

/** @type {(channel: Channel, workload: string) => Promise<void>} */
async function call(channel, workload) {
  const requests = await declare(channel, workload);
  const direct = workload === "direct-rpc";
  const replyTo = direct ? "amq.rabbitmq.reply-to" : (await channel.assertQueue("", { exclusive: true })).queue;
  const replies = await consume(channel, replyTo, direct);
  let next = 0;
  const send = () => {
    report(workload, "called", next);
    channel.sendToQueue(requests, body(next), { replyTo, correlationId: String(next) });
    next += 1;
  };
  send();
  for await (const [reply] of replies) {
    const answer = numberOf(reply);
    if (reply.properties.correlationId !== String(answer)) throw new Error(`reply ${answer}: wrong correlation id`);
    if (!direct) channel.ack(reply);
    report(workload, "answered", answer, reply);
    await sleep(PAUSE_MS);
    if (stopping) report(workload, "stopped");
    else send();
  }
}

/**
 * amqplib has no API for transactions. Its codec knows the methods, so they are sent through the channel's `rpc`.
 * @type {(channel: Channel, method: "Select" | "Commit" | "Rollback") => Promise<void>}
 */
function tx(channel, method) {
  const defs = require(require.resolve("amqplib").replace(/[^/]*$/, "lib/defs.js"));
  return Reflect.get(channel, "rpc").call(channel, defs[`Tx${method}`], {}, defs[`Tx${method}Ok`]);
}

/** @param {Channel} channel */
async function transact(channel) {
  const ring = await declare(channel, "tx-ring");
  const output = await declare(channel, "tx");
  await tx(channel, "Select");
  for (let number = 0; number < CIRCULATING; number++) channel.sendToQueue(ring, body(number), PERSISTENT);
  await tx(channel, "Commit");
  let retired = 0;
  for await (const [message] of await consume(channel, ring)) {
    const number = numberOf(message);
    report("tx", "taken", number, message);
    if (number % 4 === 3) {
      channel.ack(message);
      channel.sendToQueue(output, body(-number), PERSISTENT);
      await tx(channel, "Rollback");
      report("tx", "rolled-back", number);
    }
    channel.ack(message);
    channel.sendToQueue(output, body(number), PERSISTENT);
    // Pausing here makes faults hit open transactions.
    await sleep(PAUSE_MS);
    if (stopping) retired += 1;
    else channel.sendToQueue(ring, body(number + CIRCULATING), PERSISTENT);
    await tx(channel, "Commit");
    report("tx", "committed", number);
    if (retired === CIRCULATING) report("tx", "stopped");
  }
}

async function main() {
  const connection = await amqp.connect(`amqp://127.0.0.1:${process.argv[2]}`);
  // amqplib emits no 'error' for a close with code 320.
  connection.on("close", (error) => {
    if (closing && !error) return;
    console.error("the connection closed:", error);
    process.exit(1);
  });
  const confirming = await connection.createConfirmChannel();
  /** @type {Channel[]} */
  const channels = [confirming];
  const open = async () => {
    const channel = await connection.createChannel();
    channels.push(channel);
    return channel;
  };
  void publish(confirming);
  void transact(await open());
  for (const workload of ["stream", "tx"]) void receive(await open(), workload);
  for (const workload of ["rpc", "direct-rpc"]) {
    void serve(await open(), workload);
    void call(await open(), workload);
  }
  process.stdin.on("data", () => {
    stopping = true;
  });
  await once(process.stdin, "end");
  closing = true;
  for (const channel of channels) await channel.close();
  await connection.close();
}

void main();
