// Fills a group with a small shop, and with one object of each kind whose name has markup and the greatest length.

const { once } = require("node:events");
const { createServer } = require("node:net");
const { gzipSync } = require("node:zlib");
const { queuePath } = require("./cluster.js");
const { MARKUP } = require("./inspection.js");

/** @typedef {InstanceType<typeof import("./cluster.js").Cluster>} Cluster */

const LONG = MARKUP.padEnd(255, "InvoiceReconciliation");
const ENCODED = encodeURIComponent(LONG);

/** @param {Cluster} group */
async function addSettings(group) {
  const settings = {
    [`vhosts/${ENCODED}`]: { description: LONG },
    "vhosts/pool": { description: "Batch jobs" },
    "vhost-limits/%2F/max-queues": { value: 500 },
    [queuePath(LONG, LONG)]: { durable: true },
    "users/billing": { password: "secret", tags: "management", limits: { "max-connections": 20 } },
    [`users/${ENCODED}`]: { password: "secret", tags: ["monitoring", MARKUP] },
    "permissions/%2F/billing": { configure: "^billing\\.", write: "^shop$", read: ".*" },
    [`permissions/${ENCODED}/${ENCODED}`]: { configure: LONG, write: LONG, read: LONG },
    "topic-permissions/%2F/billing": { exchange: "shop", write: "^invoice\\.", read: ".*" },
    "policies/%2F/orders": { pattern: "^orders$", definition: { "max-length": 100_000, overflow: "reject-publish" } },
    [`policies/%2F/${ENCODED}`]: { pattern: LONG, definition: { "dead-letter-exchange": LONG } },
    "operator-policies/%2F/cap": { pattern: "", "apply-to": "queues", definition: { "max-length": 1_000_000 } },
  };
  for (const [target, body] of Object.entries(settings)) await group.api("PUT", target, body);
  await group.api("POST", "understudy/group/vhosts/pool/spread");
  await group.api("PUT", queuePath("jobs", "pool"), { durable: true });
}

/** @param {import("amqplib").ConfirmChannel} channel */
async function addMessages(channel) {
  const deadLetters = { deadLetterExchange: "", deadLetterRoutingKey: "orders.failed" };
  await channel.assertExchange("shop", "topic");
  await channel.assertExchange(LONG, "headers", { alternateExchange: "shop" });
  await channel.assertQueue("orders");
  await channel.assertQueue("orders.failed");
  await channel.assertQueue("emails", { ...deadLetters, maxLength: 8 });
  await channel.assertQueue("audit", { arguments: { "x-queue-type": "stream" } });
  await channel.assertQueue(LONG, { ...deadLetters, maxLength: 3, arguments: { [LONG]: LONG } });
  for (const queue of ["orders", "emails", "audit"]) await channel.bindQueue(queue, "shop", "order.#");
  await channel.bindQueue(LONG, LONG, LONG, { [LONG]: LONG });
  await channel.bindExchange(LONG, "shop", LONG);
  for (let id = 1040; id < 1052; id++) {
    const body = Buffer.from(JSON.stringify({ id, customer: "Ada Byron", lines: [{ sku: "TEA-250", quantity: 2 }] }));
    const options = { contentType: "application/json", messageId: `order-${id}`, headers: { region: "eu" } };
    if (id % 4) channel.publish("shop", "order.placed", body, options);
    else channel.publish("shop", "order.placed", gzipSync(body), { ...options, contentEncoding: "gzip" });
  }
  for (let copy = 0; copy < 4; copy++) {
    channel.publish(LONG, LONG, Buffer.from(LONG.repeat(20)), { messageId: LONG, headers: { [LONG]: LONG } });
  }
}

/**
 * Their peer is a local server that hangs up.
 * @param {Cluster} group
 */
async function addFailingLinks(group) {
  const server = createServer((socket) => socket.destroy());
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  for (const name of ["warehouse", LONG]) {
    const value = {
      "src-uri": `amqp://127.0.0.1:${port}`,
      "src-queue": name,
      "dest-uri": "amqp://",
      "dest-queue": "orders",
    };
    await group.api("PUT", `parameters/shovel/%2F/${encodeURIComponent(name)}`, { value });
  }
  await group.api("PUT", `parameters/federation-upstream/%2F/${ENCODED}`, {
    value: { uri: `amqp://127.0.0.1:${port}` },
  });
  await group.api("PUT", "policies/%2F/legacy", { pattern: "^legacy", definition: { "proxy-upstream": LONG } });
}

/**
 * The consumers, which never acknowledge, stay connected until the group stops.
 * @param {Cluster} group
 */
async function populate(group) {
  const { epoch } = await group.settled();
  await group.api("POST", "understudy/switchover", {});
  await group.settled(epoch);
  await addSettings(group);
  await group.withChannel(addMessages);
  await group.api("PUT", `${queuePath("emails")}/pause`);
  await addFailingLinks(group);
  for (const [name, queue] of Object.entries({ "billing-worker-7d9f": "orders", [LONG]: LONG })) {
    const channel = await (await group.connect(name)).on("error", () => {}).createChannel();
    await channel.prefetch(2);
    await channel.consume(queue, () => {}, { consumerTag: name });
  }
}

/**
 * The tests' AMQP client has no XA, so this list is simulated.
 * @param {import("playwright-core").Page} page
 */
function simulateBranches(page) {
  const figures = { prepared_ms: Date.now(), age_seconds: 400, publishes: 2, settlements: 1, bytes: 900 };
  const items = [
    { ...figures, vhost: "/", xid: "1:0a1b:01", user: "billing", queues: ["orders"], state: "heuristic-commit" },
    {
      ...figures,
      vhost: LONG,
      xid: `1:${"ab".repeat(64)}:`,
      user: LONG,
      queues: [LONG],
      state: "in-doubt",
      overdue: true,
    },
  ];
  const json = { items, page: 1, page_count: 1, filtered_count: items.length };
  return page.route(/api\/understudy\/transactions\?page/, (route) => route.fulfill({ json }));
}

/**
 * A local group has no operator and no standby, so this report is simulated.
 * @param {import("playwright-core").Page} page
 */
function simulateStandbys(page) {
  const standby = { connected: true, catching_up: false, lag_seconds: 0.4, lag_records: 120, lag_bytes: 90_000 };
  const backup = { user: "nightly", started_at: Date.now(), duration_ms: 8200, bytes: 5e8, outcome: "sent" };
  const json = {
    standbys: [
      { ...standby, name: "frankfurt" },
      { ...standby, name: LONG, connected: false },
    ],
    backups: [backup, { ...backup, user: LONG, outcome: "failed", error: LONG }],
    schedules: [{ last_success: null, last_scheduled: new Date().toISOString(), running: false, problem: LONG }],
    incomplete: [],
  };
  return page.route(/api\/understudy\/standbys/, (route) => route.fulfill({ json }));
}

module.exports = { LONG, populate, simulateBranches, simulateStandbys };
