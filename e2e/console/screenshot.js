// Writes the README's picture: the overview of a local cluster under a light load, with one failover.

const { setTimeout: sleep } = require("node:timers/promises");
const { ConsolePage, launch } = require("./browser.js");
const { Cluster } = require("./cluster.js");

const QUEUES = ["orders", "payments", "emails"];
const SECONDS = 80;
const TICK_MS = 100;

/**
 * Publishes at a varying rate. The consumer's rate is limited, so a backlog forms at each peak.
 * @param {import("amqplib").Channel} channel
 * @param {AbortSignal} stop
 */
async function generateLoad(channel, stop) {
  /** @type {import("amqplib").Message[]} */
  const received = [];
  await channel.prefetch(40);
  for (const queue of QUEUES) {
    await channel.assertQueue(queue);
    await channel.consume(queue, (message) => message && received.push(message));
  }
  for (let tick = 0; !stop.aborted; tick++) {
    const count = 30 + 14 * Math.sin(tick / 70);
    for (let index = 0; index < count; index++) {
      channel.sendToQueue(QUEUES[index % QUEUES.length], Buffer.from("{}"), { persistent: true });
    }
    for (const message of received.splice(0, 34)) channel.ack(message);
    await sleep(TICK_MS);
  }
}

/** @param {string} path */
async function main(path) {
  const cluster = new Cluster();
  await cluster.ready();
  const browser = await launch();
  const ui = new ConsolePage(await browser.newPage({ viewport: { width: 1200, height: 760 } }), cluster.url);
  const connection = await cluster.connect();
  const stop = new AbortController();
  const load = generateLoad(await connection.createChannel(), stop.signal);
  await ui.logIn();

  await sleep(SECONDS * 500);
  const { primary, epoch } = await cluster.settled();
  cluster.signal(primary, "SIGKILL");
  await cluster.settled(epoch);
  await sleep(SECONDS * 500);
  await ui.page.mouse.move(0, 0);
  await ui.page.screenshot({ path });
  console.log(`wrote ${path}`);

  stop.abort();
  await load;
  await connection.close();
  await browser.close();
  await cluster.stop({ keepLogs: false });
}

main(process.argv[2]);
