// Compares the throughput of a local cluster with and without an open console, and fails below the goal.
// The browser shares the machine's processors with the brokers, so its rendering counts as a cost too.

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { join } = require("node:path");
const { promisify } = require("node:util");
const { ConsolePage, launch } = require("./browser.js");
const { Cluster } = require("./cluster.js");

const GOAL = 0.95;
const QUEUE = "busy";
const IDLE_QUEUES = 1000;
const SIDES = [
  { name: "closed", hash: "" },
  { name: "overview", hash: "#/overview" },
  { name: "queue page", hash: `#/queue?name=${QUEUE}` },
];

/**
 * Messages per second that were both confirmed and delivered.
 * @type {(cluster: InstanceType<typeof Cluster>, seconds: number) => Promise<number>}
 */
async function throughput(cluster, seconds) {
  const address = cluster.addresses.get((await cluster.settled()).primary);
  assert(address, "the primary's address is unknown");
  const flags = ["run", "--json", `--addresses=${address}`, `--queue=${QUEUE}`, `--duration=${seconds + 1}`];
  const { stdout } = await promisify(execFile)(join(process.env.BIN_DIR ?? "", "understudy-bench"), flags);
  const { confirmed_rate, delivered_rate } = JSON.parse(stdout);
  return Math.min(confirmed_rate, delivered_rate);
}

/**
 * @type {(ui: InstanceType<typeof ConsolePage>, cluster: InstanceType<typeof Cluster>, hash: string,
 *   seconds: number) => Promise<number>}
 */
async function measure({ page, errors }, cluster, hash, seconds) {
  await page.goto(hash ? cluster.url + hash : "about:blank");
  if (hash) await page.locator("canvas").first().waitFor();
  let answers = 0;
  page.on("response", (response) => (answers += Number(response.ok())));
  const rate = await throughput(cluster, seconds);
  page.removeAllListeners("response");
  assert(hash ? answers >= seconds / 2 : answers === 0, `the page received ${answers} answers`);
  assert.deepEqual(errors, []);
  return rate;
}

/**
 * Prints the median of the rounds' ratios, and returns whether it meets the goal.
 * @type {(name: string, ratios: number[]) => boolean}
 */
function report(name, ratios) {
  ratios.sort((a, b) => a - b);
  const last = ratios.length - 1;
  const median = (ratios[Math.floor(last / 2)] + ratios[Math.ceil(last / 2)]) / 2;
  const range = `${ratios[0].toFixed(2)} to ${ratios[last].toFixed(2)}`;
  console.log(
    `${name} / closed: median ${median.toFixed(3)} (${range}); goal ${GOAL} ${median >= GOAL ? "met" : "MISSED"}`,
  );
  return median >= GOAL;
}

async function main(rounds = 9, seconds = 5) {
  assert(rounds >= 1 && seconds >= 2, "give at least 1 round of at least 2 seconds");
  const cluster = new Cluster();
  await cluster.ready();
  const browser = await launch();
  try {
    const queues = Array.from({ length: IDLE_QUEUES }, (_, at) => ({ vhost: "/", name: `idle-${at}`, durable: true }));
    await cluster.api("POST", "definitions", { queues });
    const ui = new ConsolePage(await browser.newPage({ viewport: { width: 1360, height: 860 } }), cluster.url);
    await ui.logIn();
    await throughput(cluster, seconds);
    const results = [];
    for (let round = 0; round < rounds; round++) {
      const rates = SIDES.map(() => 0);
      // Each side is first in turn, so that a drift in the machine's speed favours none.
      for (const side of SIDES.map((_, turn) => (round + turn) % SIDES.length)) {
        rates[side] = await measure(ui, cluster, SIDES[side].hash, seconds);
      }
      console.log(
        `round ${round + 1}: ${SIDES.map(({ name }, side) => `${name} ${rates[side].toFixed()}/s`).join(", ")}`,
      );
      results.push(rates);
    }
    for (let side = 1; side < SIDES.length; side++) {
      const ratios = results.map((rates) => rates[side] / rates[0]);
      if (!report(SIDES[side].name, ratios)) process.exitCode = 1;
    }
  } finally {
    await browser.close();
    await cluster.stop({ keepLogs: false });
  }
}

main(...process.argv.slice(2).map(Number));
