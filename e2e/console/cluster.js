// A local cluster, controlled without the console: through its processes, the HTTP API and AMQP.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { mkdtempSync, rmSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { join } = require("node:path");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const amqp = require("amqplib");

const TIMEOUT_MS = 30_000;

/**
 * Repeats `check` until it stops throwing, and returns its result.
 * @template T
 * @param {() => Promise<T>} check
 */
async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(100);
    }
  }
}

/** @param {string} name */
const queuePath = (name, vhost = "/") => `queues/${encodeURIComponent(vhost)}/${encodeURIComponent(name)}`;

class Cluster {
  directory = mkdtempSync(join(tmpdir(), "understudy-console-"));
  /**
   * The current process of each broker.
   * @type {Map<string, number>}
   */
  pids = new Map();
  /**
   * The AMQP address of each broker.
   * @type {Map<string, string>}
   */
  addresses = new Map();
  url = "";
  gateway = "";
  #dev;
  #exited;
  #ready;

  /** @param {string[]} flags More flags of `understudy dev`. */
  constructor(...flags) {
    const ports = ["--amqp-port=0", "--gateway-port=0", "--management-port=0"];
    const program = join(process.env.BIN_DIR ?? "", "understudy");
    this.#dev = spawn(program, ["dev", "--json", "--dir", this.directory, ...ports, ...flags], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    this.#exited = once(this.#dev, "exit");
    this.#ready = new Promise((resolve) => {
      process.on("exit", () => this.#dev.kill());
      createInterface({ input: this.#dev.stdout }).on("line", (line) => {
        const event = JSON.parse(line);
        if (event.event === "started") this.pids.set(event.name, event.pid);
        if (event.event === "ready") resolve(event);
      });
    });
  }

  async ready() {
    const event = await Promise.race([this.#ready, this.#exited]);
    assert(event.management, `understudy dev did not start; see the logs in ${this.directory}`);
    this.url = `http://${event.management}/`;
    this.gateway = event.gateway;
    for (const { name, amqp } of event.brokers) this.addresses.set(name, amqp);
    await this.settled();
  }

  /** @param {{keepLogs: boolean}} options */
  async stop({ keepLogs }) {
    this.#dev.kill("SIGINT");
    await this.#exited;
    if (keepLogs) console.error(`logs and screenshots are in ${this.directory}`);
    else rmSync(this.directory, { recursive: true });
  }

  /**
   * @param {string} method
   * @param {string} target
   * @param {unknown} [body]
   */
  async send(method, target, body) {
    const response = await fetch(`${this.url}api/${target}`, {
      method,
      headers: { Authorization: `Basic ${btoa("guest:guest")}`, "Content-Type": "application/json" },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const text = await response.text();
    assert(response.ok, `${method} ${target}: ${response.status} ${text}`);
    return { headers: response.headers, json: JSON.parse(text || "null") };
  }

  /** @param {Parameters<Cluster["send"]>} request */
  async api(...request) {
    return (await this.send(...request)).json;
  }

  /**
   * Waits until all replicas are in sync, in an epoch after the given one.
   * @returns {Promise<{primary: string, epoch: number, replicas: {name: string, in_sync: boolean}[]}>}
   */
  settled(afterEpoch = 0) {
    return eventually(async () => {
      const status = await this.api("GET", "understudy/cluster");
      assert(status.epoch > afterEpoch, `the epoch is still ${status.epoch}`);
      assert.equal(status.replicas.filter((/** @type {{in_sync: boolean}} */ { in_sync }) => in_sync).length, 3);
      return status;
    });
  }

  /** @type {(broker: string, signal: NodeJS.Signals) => void} */
  signal(broker, signal) {
    const pid = this.pids.get(broker);
    assert(pid, `no process is known for ${broker}`);
    process.kill(pid, signal);
  }

  /** Connects through the gateway, so the connection has a session. */
  connect(name = "console tests") {
    return amqp.connect(`amqp://guest:guest@${this.gateway}`, { clientProperties: { connection_name: name } });
  }

  /**
   * Runs `work` on a new channel, and waits for the confirms of its publishes.
   * @template T
   * @param {(channel: import("amqplib").ConfirmChannel) => Promise<T>} work
   */
  async withChannel(work) {
    const connection = await this.connect();
    try {
      const channel = await connection.createConfirmChannel();
      const result = await work(channel);
      await channel.waitForConfirms();
      await channel.close();
      return result;
    } finally {
      await connection.close();
    }
  }

  /**
   * Declares a queue with these messages.
   * @type {(queue: string, bodies?: string[], options?: import("amqplib").Options.Publish) => Promise<void>}
   */
  fill(queue, bodies = [], options = {}) {
    return this.withChannel(async (channel) => {
      await channel.assertQueue(queue);
      for (const body of bodies) channel.sendToQueue(queue, Buffer.from(body), { persistent: true, ...options });
    });
  }

  /**
   * Consumes all ready messages of a queue.
   * @param {string} queue
   */
  drain(queue) {
    return this.withChannel(async (channel) => {
      const { messageCount } = await channel.checkQueue(queue);
      /** @type {import("amqplib").Message[]} */
      const messages = [];
      await channel.consume(queue, (message) => message && messages.push(message), { noAck: true });
      await eventually(async () => assert.equal(messages.length, messageCount));
      return messages;
    });
  }

  /** @param {string} queue */
  async drainBodies(queue) {
    return (await this.drain(queue)).map(({ content }) => content.toString());
  }
}

module.exports = { Cluster, eventually, queuePath };
