// Finding out why a queue is growing.

const assert = require("node:assert/strict");
const { withinFiveActions } = require("./actions.js");
const { eventually, queuePath } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("the stuck consumer is found among several", async (ui) => {
  const queue = "billing.invoices.render";
  const names = ["x2k4p", "m8q7z", "t5w9c", "h3n6v"].map((pod) => `invoice-renderer-7d9f8b6c5-${pod}`);
  const stuck = names[2];
  const invoices = Array.from({ length: 8000 }, (_, id) => JSON.stringify({ invoice: id, currency: "EUR" }));
  for (const other of ["send", "archive", "remind"]) await cluster.fill(`billing.invoices.${other}`);
  await cluster.fill(queue, invoices);
  const connections = await Promise.all(names.map((name) => cluster.connect(name)));
  /** @type {NodeJS.Timeout[]} */
  const timers = [];
  try {
    for (const [index, connection] of connections.entries()) {
      const channel = await connection.createChannel();
      /** @type {import("amqplib").Message[]} */
      const held = [];
      await channel.prefetch(10);
      await channel.consume(queue, (message) => message && held.push(message));
      const work = () => held.splice(0, 1).map((message) => channel.ack(message));
      if (names[index] !== stuck) timers.push(setInterval(work, 50));
    }
    await ui.logIn();
    await withinFiveActions(ui, async () => {
      await ui.open("Queues");
      await ui.link(queue).click();
      await ui.page.getByRole("region", { name: "Diagnosis" }).getByText(`Client '${stuck}'`).waitFor();
      await ui.button("Consumers").click();
      await ui.expectNames([stuck, ...names.filter((name) => name !== stuck)]);
      assert.match(await ui.row("stuck").innerText(), /stuck\s+10\s+10\s/);
      await ui.link(stuck).click();
      await ui.page.getByText(`Connection of ${stuck}`).waitFor();
    });

    await ui.page.goBack();
    await ui.button("Unacknowledged").click();
    await ui.page.getByLabel("Filter unacknowledged messages by client").fill("t5w9c");
    await ui.page.getByText("1–10 of 10").waitFor();
    assert.equal(await ui.row(stuck).count(), 10);
    const [channel, ...others] = await cluster.api("GET", "channels?name=T5W9C&match_client=true");
    assert.deepEqual([channel.client_name, others], [stuck, []]);
  } finally {
    for (const timer of timers) clearInterval(timer);
    await Promise.all(connections.map((connection) => connection.close()));
    await cluster.api("DELETE", queuePath(queue));
  }
});

browserTest("a queue is paused and resumed, but not by a user who may only read", async (ui) => {
  const queue = "billing.refunds";
  const diagnosis = ui.page.getByRole("region", { name: "Diagnosis" });
  await cluster.fill(queue, ["one"]);
  await ui.logInAtQueue(queue);
  await ui.perform("Pause", "Pause");
  await diagnosis.getByText("The queue is paused.").waitFor();
  await ui.perform("Resume", "Resume");
  await diagnosis.getByText("1 message ready and no consumers").waitFor();

  await cluster.api("PUT", "users/refund-reader", { password: "secret", tags: "management" });
  await cluster.api("PUT", "permissions/%2F/refund-reader", { configure: "^$", write: "^$", read: ".*" });
  await ui.button("Log out").click();
  await ui.logIn(`#/queue?vhost=%2F&name=${queue}`, "refund-reader", "secret");
  const actions = ui.page.locator(".page-header button");
  await eventually(async () => assert.deepEqual(await actions.allTextContents(), ["Purge"]));
  await cluster.api("DELETE", queuePath(queue));
});
