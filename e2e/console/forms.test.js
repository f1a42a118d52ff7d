// Current values in forms, help with arguments, and actions that depend on permissions.

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { join } = require("node:path");
const { withinFiveActions } = require("./actions.js");
const { eventually, queuePath } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

/** @type {(ui: InstanceType<typeof import("./browser.js").ConsolePage>, label: string, value: string) => Promise<void>} */
const expectValue = (ui, label, value) =>
  eventually(async () => assert.equal(await ui.dialog.getByLabel(label, { exact: true }).inputValue(), value));

browserTest("the permission form shows current values, and does not overwrite a later change", async (ui) => {
  const target = "permissions/%2F/dev";
  await cluster.api("PUT", "users/dev", { password: "secret", tags: "" });
  await cluster.api("PUT", target, { configure: "^dev", write: "", read: "^dev" });
  await ui.logIn("#/users");
  await ui.button("Set permissions").click();
  await ui.dialog.getByLabel("User").selectOption("dev");
  await expectValue(ui, "Configure", "^dev");
  await cluster.api("PUT", target, { configure: "^test", write: "", read: "^dev" });
  await ui.submit("Overwrite");
  await ui.dialog.getByText("Nothing was saved").waitFor();
  await expectValue(ui, "Configure", "^test");
  await ui.submit("Overwrite", { Read: ".*" });
  await ui.dialog.waitFor({ state: "detached" });
  assert.deepEqual(await cluster.api("GET", target), {
    user: "dev",
    vhost: "/",
    configure: "^test",
    write: "",
    read: ".*",
  });
});

browserTest("the forms for links and virtual hosts do not overwrite a later change", async (ui) => {
  const upstream = "parameters/federation-upstream/%2F/contested";
  await cluster.api("PUT", upstream, { value: { uri: "amqp://127.0.0.1:1" } });
  await cluster.api("PUT", "vhosts/contested", { description: "first" });
  await ui.logIn("#/links");
  await ui.button("Edit upstream contested").click();
  await cluster.api("PUT", upstream, { value: { uri: "amqp://127.0.0.1:2" } });
  await ui.submit("Save", { "Maximum hops": "2" });
  await ui.dialog.getByText("Nothing was saved").waitFor();
  await ui.button("Cancel").click();
  assert.deepEqual((await cluster.api("GET", upstream)).value, { uri: "amqp://127.0.0.1:2" });

  await ui.open("Virtual hosts");
  await ui.page.getByRole("link", { name: "contested" }).click();
  await ui.button("Edit").click();
  await cluster.api("PUT", "vhosts/contested", { description: "second" });
  await ui.submit("Save", { Tags: "mine" });
  await ui.dialog.getByText("Nothing was saved").waitFor();
  assert.equal((await cluster.api("GET", "vhosts/contested")).description, "second");
  await cluster.api("DELETE", "vhosts/contested");
  await cluster.api("DELETE", upstream);
});

browserTest("the user forms set and clear limits and topic permissions", async (ui) => {
  const limits = async () => (await cluster.api("GET", "users/limited")).limits;
  await ui.logIn("#/users");
  await ui.perform("Create user", "Save", { Name: "limited", Password: "secret", "Connection limit": "0" });
  assert.deepEqual(await limits(), { "max-connections": 0 });
  await ui.button("Edit limited").click();
  await expectValue(ui, "Connection limit", "0");
  await ui.submit("Save", { "Connection limit": "" });
  await ui.dialog.waitFor({ state: "detached" });
  assert.deepEqual(await limits(), {});

  await ui.perform("Set topic permissions", "Save", { User: "limited" });
  await ui.perform("Set topic permissions", "Save", { User: "limited", Exchange: "news", Write: "^eu" });
  await ui.perform("Clear topic permissions of limited at amq.topic in /", "Clear");
  const kept = { user: "limited", vhost: "/", exchange: "news", write: "^eu", read: ".*" };
  assert.deepEqual(await cluster.api("GET", "topic-permissions/%2F/limited"), [kept]);
});

browserTest("the queue form adds an argument from its list, and warns of a mistyped one", async (ui) => {
  await ui.logIn();
  const task = withinFiveActions(ui, async () => {
    await ui.open("Queues");
    await ui.button("Create queue").click();
    await ui.dialog.getByLabel("Arguments").fill('{"x-expirse": 1}');
    await ui.dialog.getByText("Available keys").click();
    await ui.button("Add x-max-length").click();
    await ui.page.keyboard.type("25");
    await ui.submit("Create", { Name: "helped" });
  });
  await assert.rejects(task, /took 8 actions/, "the action counter counts each step once");
  await ui.page.getByText("'x-expirse' is stored but has no effect").waitFor();
  assert.equal((await cluster.api("GET", queuePath("helped"))).arguments["x-max-length"], 25);
});

browserTest("the forms list the keys that the broker acts on, and no others", async (ui) => {
  await ui.logIn();
  /** @type {Record<string, {key: string, example: unknown}[]>} */
  const lists = await ui.page.evaluate(async (url) => {
    const { policyKeys, ...rest } = await import(url);
    return { ...rest, POLICY: policyKeys("all", false), OPERATOR: policyKeys("queues", true) };
  }, `${cluster.url}lib/arguments.js`);
  /** @param {typeof lists.QUEUE} list */
  const examples = (list) => Object.fromEntries(list.map(({ key, example }) => [key, example]));
  /** @type {(target: string, body: object) => Promise<string | null>} */
  const warning = async (target, body) => (await cluster.send("PUT", target, body)).headers.get("x-understudy-warning");

  await cluster.api("PUT", "vhosts/keys");
  assert.match(`${await warning("queues/keys/lazy", { arguments: { "x-queue-mode": "lazy" } })}`, /no effect/);
  assert.match(`${await warning("policies/keys/p", { pattern: "^$", definition: { "ha-mode": "all" } })}`, /no effect/);
  const objects = {
    "queues/keys/queue": { durable: true, arguments: examples(lists.QUEUE) },
    "queues/keys/stream": { durable: true, arguments: { ...examples(lists.STREAM), "x-queue-type": "stream" } },
    "exchanges/keys/headers": { type: "headers", arguments: examples(lists.EXCHANGE) },
    "operator-policies/keys/p": { pattern: "^$", "apply-to": "queues", definition: examples(lists.OPERATOR) },
  };
  for (const [target, body] of Object.entries(objects)) assert.equal(await warning(target, body), null);
  // Some of these exclude each other.
  for (const it of lists.HASH) {
    assert.equal(
      await warning(`exchanges/keys/${it.key}`, { type: "x-consistent-hash", arguments: examples([it]) }),
      null,
    );
  }
  for (const it of lists.POLICY) {
    assert.equal(await warning("policies/keys/p", { pattern: "^none$", definition: examples([it]) }), null);
  }
  // A binding may have any header, so only a refusal shows that the broker reads a key.
  for (const { key, example } of lists.BINDING) {
    await cluster.api("POST", "bindings/keys/e/headers/q/queue", { arguments: { [key]: example } });
    await assert.rejects(
      cluster.api("POST", "bindings/keys/e/headers/q/queue", { arguments: { [key]: "(" } }),
      /: 400 /,
    );
  }
  await cluster.api("DELETE", "vhosts/keys");

  const source = ["arguments.rs", "policy/keys.rs"].map((file) =>
    readFileSync(join(__dirname, "../../broker/core/src", file)),
  );
  const constants = source.join("").match(/(?<=pub\(crate\) const \w+: &str = ")[^"]+/g);
  const listed = examples(Object.values(lists).flat());
  // A consumer's argument, two values, two internal marks and two keys without effect.
  const omitted =
    "x-priority at-least-once x-understudy-owner x-understudy-auto-delete x-cache-persistence topic queue-leader-locator";
  assert.equal(constants?.filter((key) => !(key in listed)).join(" "), omitted);
});

browserTest("a user is offered only the actions that its permissions allow", async (ui) => {
  await cluster.api("PUT", "exchanges/%2F/team-events", { type: "fanout" });
  for (const queue of ["team-jobs", "their-jobs"]) {
    await cluster.fill(queue, ["job"]);
    await cluster.api("POST", `bindings/%2F/e/team-events/q/${queue}`, {});
  }
  await cluster.api("PUT", "users/team", { password: "secret", tags: "management" });
  /** @param {string} own */
  const grant = (own) => cluster.api("PUT", "permissions/%2F/team", { configure: own, write: own, read: ".*" });
  /** @param {string[]} names */
  const expectActions = (...names) =>
    eventually(async () => assert.deepEqual(await ui.page.locator(".actions > button").allInnerTexts(), names));
  // Starting from visible buttons shows that their absence is not just a page that is still loading.
  async function revoke() {
    await grant("");
    await ui.page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await expectActions();
    await grant("^team-");
  }
  await grant("^team-");
  await ui.logIn("#/exchange?name=team-events", "team", "secret");
  await expectActions("Trace a route", "Publish", "Delete", "Add binding", "Unbind");
  await ui.button("Unbind team-jobs from team-events").waitFor();
  await revoke();
  await ui.open("Queues");
  await expectActions("Create queue");
  await revoke();
});
