// Finding, creating and deleting queues.

const assert = require("node:assert/strict");
const { queuePath } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("a queue is found by filtering, paging and sorting", async (ui) => {
  const names = Array.from({ length: 60 }, (_, index) => `find-${String(index).padStart(2, "0")}`);
  await cluster.withChannel(async (channel) => {
    for (const name of [...names, "unrelated"]) await channel.assertQueue(name);
  });
  await cluster.fill("find-57", ["a", "b", "c"]);
  await ui.logIn();
  await ui.open("Queues");
  await ui.page.getByLabel("Filter queues by name").fill("find-");
  await ui.page.getByText("1–50 of 60").waitFor();
  await ui.expectNames(names.slice(0, 50));
  await ui.button("Next").click();
  await ui.expectNames(names.slice(50));

  await ui.button("Ready").click();
  await ui.page.locator("tbody tr:first-child", { hasText: "find-57" }).waitFor();
  await ui.link("find-57").click();
  await ui.expectFigure("Ready", "3");
  await ui.page.goBack();
  await ui.page.locator("tbody tr:first-child", { hasText: "find-57" }).waitFor();
  assert.equal(await ui.page.getByLabel("Filter queues by name").inputValue(), "find-");

  await ui.page.goto(`${ui.url}#/queues?filter=find-5&page=9`);
  await ui.expectNames(names.slice(50));
});

browserTest("a queue is created, filled, purged and deleted in the selected virtual host", async (ui) => {
  await cluster.api("PUT", "vhosts/shop%2Feu", {});
  await ui.logIn("#/queues");
  await ui.page.getByLabel("Virtual host").selectOption("shop/eu");
  await ui.page.getByText("There are no queues.").waitFor();
  await ui.button("Create queue").click();
  await ui.submit("Create", { Name: "carts", Arguments: "{" });
  await ui.dialog.getByText("Arguments: invalid JSON").waitFor();
  await ui.submit("Create", { Arguments: '{"x-max-length": "many"}' });
  await ui.dialog.getByRole("alert").getByText("x-max-length").waitFor();
  await ui.submit("Create", { Arguments: '{"x-max-length": 5}' });
  await ui.heading("carts").waitFor();
  assert.equal((await cluster.api("GET", queuePath("carts", "shop/eu"))).arguments["x-max-length"], 5);

  await ui.perform("Publish", "Publish", { Body: "one" });
  await ui.expectFigure("Ready", "1");
  await ui.perform("Purge", "Purge");
  await ui.expectFigure("Ready", "0");
  await ui.perform("Delete", "Delete");
  await ui.page.getByText("There are no queues.").waitFor();
});

browserTest("a queue shows where its messages went, and its dialogs count the waiting dead letters", async (ui) => {
  const rules = { "x-dead-letter-exchange": "nowhere", "x-dead-letter-strategy": "at-least-once" };
  const args = { ...rules, "x-overflow": "reject-publish", "x-message-ttl": 1 };
  await cluster.api("PUT", queuePath("accounted"), { durable: true, arguments: args });
  await cluster.withChannel(async (channel) => {
    for (const body of ["a", "b", "c"]) channel.sendToQueue("accounted", Buffer.from(body));
  });
  await ui.logInAtQueue("accounted");
  await ui.expectFigure("Dead letters waiting", "3");
  await ui.button("Delete").click();
  await ui.dialog.getByText("3 messages (including 3 dead letters)").waitFor();
  await ui.page.keyboard.press("Escape");
  await ui.button("Pause").click();
  await ui.dialog.getByText("a pause does not stop its messages from expiring").waitFor();
  await ui.page.keyboard.press("Escape");
  await ui.perform("Purge dead letters", "Purge");
  await ui.page.getByRole("row", { name: "Purged discarded 3" }).waitFor();
  await ui.perform("Delete", "Delete");
});

browserTest("names, headers and bodies that contain markup are shown as text", async (ui) => {
  const markup = '<img id="injected" src=x><b>bold</b>&amp;';
  const name = `${markup} a/b%2F#c?d=e&f+ü`;
  await cluster.fill(name, [`body ${markup}`], { headers: { [`key ${markup}`]: "<i id=injected>value</i>" } });
  const assertNoMarkup = async () => assert.equal(await ui.page.locator("#injected").count(), 0);
  await ui.logIn("#/queues");
  await ui.page.getByLabel("Filter queues by name").fill("%2F#c?d=e&f+");
  await ui.expectNames([name]);
  await assertNoMarkup();

  await ui.link(name).click();
  await ui.page.reload();
  await ui.heading(name).waitFor();
  await ui.button("Messages").click();
  await ui.page.locator("summary").click();
  assert.equal(await ui.page.locator("pre").textContent(), `body ${markup}`);
  await ui.page.getByText(`key ${markup}: "<i id=injected>value</i>"`).waitFor();
  await assertNoMarkup();

  await ui.button("Delete").click();
  await ui.dialog.getByText(name).waitFor();
  await assertNoMarkup();
  await ui.submit("Delete");
  await ui.page.getByText(`Deleted the queue ${name}.`).waitFor();
  await assertNoMarkup();
  await assert.rejects(cluster.api("GET", queuePath(name)), /: 404 /);
});

browserTest("a queue named with dots is not mistaken for another path", async (ui) => {
  await cluster.fill("..");
  await ui.logInAtQueue("..");
  await ui.page.getByRole("alert").getByText("Browsers cannot address").waitFor();
  assert.equal(await ui.button("Delete").count(), 0);
});
