// Browsing, moving and redriving messages.

const assert = require("node:assert/strict");
const { eventually } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("browsing pages through the messages and leaves them unchanged", async (ui) => {
  const bodies = Array.from({ length: 25 }, (_, index) => `message ${index}`);
  await cluster.fill("browsed", bodies, { headers: { order: { "!": "long", value: 9007199254740993n } } });
  /** @param {string[]} expected */
  const expectBodies = (expected) =>
    eventually(async () => assert.deepEqual(await ui.page.locator("summary code").allTextContents(), expected));
  await ui.logInAtQueue("browsed");
  await ui.button("Messages").click();
  await expectBodies(bodies.slice(0, 20));
  await ui.button("Newer").click();
  await expectBodies(bodies.slice(20));
  await ui.button("Older").click();
  await expectBodies(bodies.slice(0, 20));
  await ui.page.locator("summary").first().click();
  await ui.page.locator("details[open]").getByText("order: 9007199254740993").waitFor();

  const received = await cluster.drain("browsed");
  assert.deepEqual(
    received.map(({ content, fields }) => [content.toString(), fields.redelivered]),
    bodies.map((body) => [body, false]),
  );
});

browserTest("only the selected messages are moved", async (ui) => {
  await cluster.fill("picked", ["a", "b", "c"]);
  await cluster.fill("basket");
  await ui.logInAtQueue("picked");
  await ui.button("Messages").click();
  await ui.page.getByRole("checkbox").nth(1).check();
  await ui.button("Move selected").click();
  await ui.submit("Move", { "Destination queue": "no such queue" });
  await ui.dialog.getByRole("alert").waitFor();
  await ui.submit("Move", { "Destination queue": "basket" });
  await ui.dialog.getByText("Finished. Moved 1 of 1 message.").waitFor();
  assert.deepEqual(await cluster.drainBodies("basket"), ["b"]);
  assert.deepEqual(await cluster.drainBodies("picked"), ["a", "c"]);
});

browserTest("a redrive returns dead letters to their queues and reports the others", async (ui) => {
  await cluster.fill("dead", ["never dead-lettered"]);
  await cluster.withChannel(async (channel) => {
    for (const queue of ["billing", "shipping"]) {
      await channel.assertQueue(queue, { deadLetterExchange: "", deadLetterRoutingKey: "dead" });
      channel.sendToQueue(queue, Buffer.from(`for ${queue}`));
      await channel.waitForConfirms();
      const message = await channel.get(queue);
      assert(message);
      channel.reject(message, false);
    }
  });
  await ui.logInAtQueue("dead");
  await ui.expectFigure("Ready", "3");
  await ui.button("Messages").click();
  await ui.page.getByText("rejected in billing").waitFor();
  await ui.button("Redrive").click();
  await ui.dialog.getByText("This takes 3 messages at present").waitFor();
  await ui.submit("Redrive");
  await ui.dialog.getByText("Finished. Moved 2 of 3 messages. Skipped 1.").waitFor();
  assert.equal(await ui.dialog.getByRole("listitem").count(), 1);
  await ui.button("Close").click();
  await ui.expectFigure("Ready", "1");
  assert.deepEqual(await cluster.drainBodies("billing"), ["for billing"]);
  assert.deepEqual(await cluster.drainBodies("shipping"), ["for shipping"]);
});

browserTest("a stream shows its stored offsets and is browsed by offset or time", async (ui) => {
  await ui.logIn("#/queues");
  await ui.button("Create queue").click();
  await ui.dialog.getByLabel("Stream").check();
  await ui.submit("Create", { Name: "journal" });
  await ui.expectFigure("Next offset", "0");
  await cluster.withChannel(async (channel) => {
    for (let index = 0; index < 50; index++) channel.sendToQueue("journal", Buffer.from(`event ${index}`));
    await channel.prefetch(1);
    const options = { arguments: { "x-stream-offset": "first", "x-stream-offset-name": "<b>audit</b>" } };
    channel.ack(await new Promise((resolve) => channel.consume("journal", (it) => it && resolve(it), options)));
    await ui.row("<b>audit</b>").getByText("49").waitFor();
  });
  assert.equal(await ui.button("Purge").count(), 0);

  /** @type {(button: string, offset: number) => Promise<void>} */
  const expectStart = async (button, offset) => {
    await ui.button(button).click();
    await ui.page.locator("summary").first().getByText(`event ${offset}`, { exact: true }).waitFor();
  };
  await expectStart("Messages", 0);
  await ui.page.getByLabel("Start offset").fill("25");
  await expectStart("Go to offset", 25);
  await expectStart("Older", 5);
  await expectStart("Newer", 25);
  await expectStart("Newest", 30);
  await ui.page.getByLabel("Start time").fill("2001-01-01T00:00");
  await expectStart("Go to time", 0);
});
