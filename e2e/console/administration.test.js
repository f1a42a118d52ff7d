// Exchanges, bindings, connections, sessions, users and policies.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { queuePath } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("an exchange is created, bound, published to and unbound", async (ui) => {
  await cluster.fill("audit");
  await ui.logIn("#/exchanges");
  await ui.perform("Create exchange", "Create", { Name: "events/#1", Type: "topic" });
  await ui.heading("events/#1").waitFor();
  await ui.perform("Add binding", "Bind", { "Destination name": "audit", "Routing key": "a/%.#" });
  await ui.perform("Publish", "Publish", { "Routing key": "a/%.b", Body: "routed" });
  assert.deepEqual(await cluster.drainBodies("audit"), ["routed"]);

  await ui.perform("Unbind audit from events/#1", "Unbind");
  await ui.row("audit").waitFor({ state: "detached" });
  await ui.button("Publish").click();
  await ui.submit("Publish", { "Routing key": "a/%.b" });
  await ui.dialog.getByText("not routed to any queue").waitFor();
});

browserTest("a delayed exchange shows its pending messages", async (ui) => {
  await ui.logIn("#/exchanges");
  await ui.perform("Create exchange", "Create", { Name: "later", Type: "x-delayed-message" });
  await ui.expectFigure("Delayed messages", "0");
  await ui.perform("Publish", "Publish", { Headers: '{"x-delay": 3600000}' });
  await ui.expectFigure("Delayed messages", "1");
});

browserTest("a client's consumer and session are listed, and its connection can be closed", async (ui) => {
  await cluster.fill("watched");
  const connection = await cluster.connect("<b>worker</b>");
  const failure = Promise.race([once(connection, "close"), once(connection, "error")]);
  await (await connection.createChannel()).consume("watched", () => {}, { consumerTag: "watcher-1" });
  await ui.logInAtQueue("watched");
  await ui.button("Consumers").click();
  await ui.row("watcher-1").waitFor();
  await ui.open("Sessions");
  await ui.row("attached").getByRole("link").click();
  await ui.row("<b>worker</b>").getByRole("button", { name: "Close" }).click();
  await ui.submit("Close connection");
  assert.equal((await failure)[0].code, 320);
  await ui.row("<b>worker</b>").waitFor({ state: "detached" });
});

browserTest("a user is created, given permissions, edited and deleted", async (ui) => {
  await ui.logIn("#/users");
  await ui.perform("Create user", "Save", { Name: "ops/ann", Password: "secret", Tags: "management" });
  await ui.button("Edit ops/ann").waitFor();
  await ui.button("Create user").click();
  await ui.dialog.getByLabel("Name").fill("ops/ann");
  await ui.dialog.getByText("already exists").waitFor();
  assert.equal(await ui.dialog.getByLabel("Tags").inputValue(), "management");
  await ui.button("Cancel").click();
  await ui.perform("Set permissions", "Save", { User: "ops/ann", Configure: "^ann-" });
  await ui.row("^ann-").waitFor();
  assert.equal((await cluster.api("GET", "permissions/%2F/ops%2Fann")).configure, "^ann-");

  await ui.perform("Edit ops/ann", "Save", { Tags: "monitoring, policymaker" });
  const headers = { Authorization: `Basic ${btoa("ops/ann:secret")}` };
  const { tags } = await (await fetch(`${cluster.url}api/whoami`, { headers })).json();
  assert.deepEqual(tags, ["monitoring", "policymaker"]);
  await ui.perform("Delete ops/ann", "Delete");
  await assert.rejects(cluster.api("GET", "users/ops%2Fann"), /: 404 /);
});

browserTest("a policy is created, edited and deleted", async (ui) => {
  await cluster.fill("capped");
  const effective = async () => (await cluster.api("GET", queuePath("capped"))).effective_policy_definition;
  await ui.logIn("#/policies");
  await ui.perform("Create policy", "Save", { Name: "cap", Pattern: "^capped$", Definition: '{"max-length": 7}' });
  assert.deepEqual(await effective(), { "max-length": 7 });
  await ui.perform("Edit cap", "Save", { Definition: '{"max-length": 8}' });
  assert.deepEqual(await effective(), { "max-length": 8 });
  await ui.button("Create policy").click();
  await ui.dialog.getByLabel("Name").fill("cap");
  await ui.dialog.getByText("already exists").waitFor();
  assert.equal(await ui.dialog.getByLabel("Pattern", { exact: true }).inputValue(), "^capped$");
  await ui.submit("Overwrite", { Definition: '{"max-lenght": 9}' });
  await ui.dialog.getByText('"max-lenght" is not one of the available keys').waitFor();
  await ui.button("Cancel").click();
  await ui.perform("Delete cap", "Delete");
  await ui.page.getByText("There are no policies.").waitFor();
  assert.deepEqual(await effective(), {});
});

// The tests' AMQP client has no XA, so the API's answers are simulated.
browserTest("an XA branch is rolled back and forgotten, each after a warning", async (ui) => {
  const branch = { vhost: "/", xid: "1:0a:", user: "<b>ann</b>", queues: ["paid"], publishes: 1, settlements: 0 };
  /** @type {string[]} */
  const posts = [];
  await ui.page.route(/api\/understudy\/transactions/, (route) => {
    if (route.request().method() === "POST") {
      posts.push(route.request().url().split("transactions/")[1]);
      return route.fulfill({ status: 204 });
    }
    const state = ["in-doubt", "heuristic-rollback"][posts.length];
    const items = state ? [{ ...branch, state }] : [];
    return route.fulfill({ json: { items, page: 1, page_count: 1, filtered_count: items.length } });
  });
  await ui.logIn("#/transactions");
  await ui.row("<b>ann</b>").getByRole("button", { name: "Roll back" }).click();
  await ui.dialog.getByText("permanently discards").waitFor();
  await ui.submit("Roll back");
  await ui.row("rolled back by hand").waitFor();
  await ui.perform("Forget 1:0a:", "Forget");
  await ui.page.getByText("There are no branches.").waitFor();
  assert.deepEqual(posts, ["%2F/1%3A0a%3A/rollback", "%2F/1%3A0a%3A/forget"]);
});
