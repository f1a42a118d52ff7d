// Finding messages, and acting on the matches.

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { gzipSync } = require("node:zlib");
const { eventually, queuePath } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

/** @typedef {InstanceType<typeof import("./browser.js").ConsolePage>} Ui */

/** @type {(ui: Ui, text: string) => Promise<void>} */
async function find(ui, text) {
  await ui.page.getByLabel("Find a message").fill(text);
  await ui.page.keyboard.press("Enter");
}

/** @param {number} number */
const order = (number) =>
  `{"order":"ORD-${number}","account":9007199254740993,"email":"customer${number}@example.com","currency":"EUR",` +
  `"lines":[{"sku":"SKU-${number % 977}","quantity":${1 + (number % 5)},"price":19.90}],"status":"payment_failed"}`;

/**
 * Holds the next request of a search that has a cursor.
 * @type {(ui: Ui) => Promise<import("playwright-core").Route>}
 */
const holdSlice = (ui) => new Promise((resolve) => ui.page.route(/search\?.*cursor=/, resolve, { times: 1 }));

browserTest("one dead letter among 100,000 is found and redriven in five actions", async (ui) => {
  await cluster.fill("checkout.dead");
  await cluster.withChannel(async (channel) => {
    await channel.assertQueue("checkout", { deadLetterExchange: "", deadLetterRoutingKey: "checkout.dead" });
    for (let number = 0; number < 100_000; number++) {
      const [body, contentEncoding] = number % 50 ? [Buffer.from(order(number))] : [gzipSync(order(number)), "gzip"];
      const properties = { messageId: `m-${number}`, headers: { tenant: `shop-${number % 40}` }, contentEncoding };
      channel.sendToQueue("checkout", body, { ...properties, persistent: true, expiration: 0 });
      if (number % 5000 === 0) await channel.waitForConfirms();
    }
  });
  await eventually(async () => assert.equal((await cluster.api("GET", queuePath("checkout.dead"))).messages, 100_000));
  await ui.logIn();

  await ui.open("Queues"); // 1
  await ui.link("checkout.dead").click(); // 2
  await ui.button("Messages").click(); // 3
  await find(ui, "customer87650@example.com"); // 4
  await ui.page.getByText("Found 1 match in 100,000 messages.").waitFor({ timeout: 90_000 });
  assert.match(await ui.page.locator("details pre").innerText(), /\n {2}"account": 9007199254740993,.*19\.90/s);
  await ui.button("Redrive to checkout").click(); // 5

  await ui.dialog.getByText("Finished. Moved 1 of 1 message.").waitFor();
  const redriven = (await cluster.drain("checkout")).map(({ content }) => content);
  assert.deepEqual(redriven, [gzipSync(order(87_650))]);
  await cluster.api("DELETE", queuePath("checkout.dead"));
});

browserTest("a search can be cancelled, and another continues through a failover", async (ui) => {
  await cluster.fill("scanned", [...Array(500).keys()].map(order));
  await ui.logInAtQueue("scanned");
  await ui.button("Messages").click();
  let requests = 0;
  ui.page.on("request", (request) => {
    if (request.url().includes("text=EUR")) requests++;
  });
  const [cancelled] = await Promise.all([holdSlice(ui), find(ui, "EUR")]);
  await ui.button("Cancel search").click();
  await cancelled.continue();
  await cancelled.request().response();
  await ui.page.getByText(/Cancelled\. Found \d+ match.* of 500 messages/).waitFor();

  const [interrupted] = await Promise.all([holdSlice(ui), find(ui, "payment_failed")]);
  const { primary, epoch } = await cluster.settled();
  cluster.signal(primary, "SIGKILL");
  await interrupted.continue();
  await ui.page.getByText("Found 500 matches in 500 messages.").waitFor();
  assert.equal(requests, 2, "the cancelled search sent no further request");
  await ui.button("Delete matches").click();
  await ui.submit("Delete");
  await ui.dialog.getByText("Finished. Deleted 500 of 500 messages.").waitFor();
  await cluster.settled(epoch);
  assert.deepEqual(await cluster.drainBodies("scanned"), []);
});

browserTest("a reader downloads whole matches, cannot move them, and cannot delete stale ones", async (ui) => {
  const bodies = [`${"long ".repeat(700_000)}<b>needle</b>`, "<b>needle</b>"];
  await cluster.fill("haystack", ["hay", ...bodies]);
  await cluster.api("PUT", "users/finder", { password: "secret", tags: "management" });
  await cluster.api("PUT", "permissions/%2F/finder", { configure: "", write: "", read: "^haystack$" });
  await ui.logIn("#/queue?vhost=%2F&name=haystack&tab=messages", "finder", "secret");
  await find(ui, "<b>needle");
  await ui.page.getByText("Found 2 matches in 3 messages.").waitFor();
  const [file] = await Promise.all([ui.page.waitForEvent("download"), ui.button("Download matches").click()]);
  const lines = readFileSync(await file.path(), "utf8").split("\n", 2);
  const [large, small] = lines.map((line) => JSON.parse(line).payload);
  assert(atob(large) === bodies[0] && small === bodies[1]);
  await ui.button("Close").click();
  assert.equal(await ui.button("Move matches").count(), 0);

  await ui.button("Delete matches").click();
  await cluster.api("DELETE", queuePath("haystack"));
  await cluster.fill("haystack", ["new"]);
  await ui.submit("Delete");
  await ui.dialog.getByText("these message IDs are out of date").waitFor();
  assert.deepEqual(await cluster.drainBodies("haystack"), ["new"]);
  await cluster.api("DELETE", "users/finder");
});

browserTest("an exclusive queue offers no action that the broker refuses", (ui) =>
  cluster.withChannel(async (channel) => {
    await channel.assertQueue("private", { exclusive: true });
    channel.sendToQueue("private", Buffer.from("needle"));
    await channel.waitForConfirms();
    await ui.logInAtQueue("private");
    await ui.button("Messages").click();
    const refused = ui.page.getByRole("button", { name: /^(Move|Redrive|Purge|Delete|Pause)/ });
    await ui.button("Download selected").waitFor();
    assert.equal(await refused.count(), 0);
    await find(ui, "needle");
    await ui.button("Download match").waitFor();
    assert.equal(await refused.count(), 0);
  }),
);

browserTest("a partly paused queue can be paused again or resumed", async (ui) => {
  await cluster.fill("partly");
  const fragments = ["paused", "running"].map((state, number) => ({ set: `set-${number}`, state }));
  const json = { ...(await cluster.api("GET", queuePath("partly"))), state: "paused", fragments };
  await ui.page.route(/api\/queues\/%2F\/partly$/, (route) => route.fulfill({ json }));
  await ui.logInAtQueue("partly");
  await ui.button("Resume").waitFor();
  assert.equal(await ui.button("Pause").count(), 1);
});
