// The console of a group. The test starts a group beside the shared cluster.

const assert = require("node:assert/strict");
const { Cluster, eventually, queuePath } = require("./cluster.js");
const { browserTest } = require("./harness.js");

browserTest(
  "the cluster map of a group moves a virtual host, and a fragmented queue shows its fragments",
  async (ui) => {
    await ui.logIn();
    await ui.page.getByText("Primary for").waitFor();
    assert.equal(await ui.link("Cluster map").count(), 0, "a single cluster has no map");

    const group = new Cluster("--sets=2");
    let passed = false;
    try {
      await group.ready();
      const vhost = "<b>shop";
      await group.api("PUT", `vhosts/${encodeURIComponent(vhost)}`);
      await group.api("PUT", queuePath("orders", vhost), { durable: true });
      /** @type {string[]} */
      const sets = (await group.api("GET", "understudy/group")).sets.map(
        (/** @type {{name: string}} */ { name }) => name,
      );
      const owner = async () => (await group.api("GET", queuePath("orders", vhost))).set;
      const target = sets[1 - sets.indexOf(await owner())];

      ui.url = group.url;
      await ui.logIn("#/group");
      await ui.perform(`Move ${vhost}`, "Move", { "New set": target });
      await eventually(async () => assert.equal(await owner(), target));
      await ui.row(vhost).getByRole("cell", { name: target, exact: true }).waitFor();
      await ui.link(sets[1]).click();
      await ui.page.getByText(`Set ${sets[1]}: epoch`).waitFor();

      await group.api("PUT", "vhosts/pool");
      await group.api("POST", "understudy/group/vhosts/pool/spread");
      await group.api("PUT", queuePath("jobs", "pool"), { durable: true });
      await group.api("POST", "exchanges/pool/amq.default/publish", { routing_key: "jobs", payload: "first job" });
      await ui.open("Queues");
      await ui.expectNames(["jobs", "orders"]);
      await ui.link("jobs").click();
      await ui.expectFigure("Ready", "1");
      await ui.page.getByRole("table", { name: "Fragments" }).getByText(sets[1]).waitFor();
      await ui.button("Messages").click();
      await ui.page.getByText("first job").first().waitFor();
      await ui.page.getByLabel("Fragment", { exact: true }).selectOption(sets[1]);
      await ui.page.getByText("There are no messages.").waitFor();
      passed = true;
    } finally {
      await group.stop({ keepLogs: !passed });
    }
  },
);
