// The console during changes of primary.

const assert = require("node:assert/strict");
const { browserTest, cluster } = require("./harness.js");

/** @type {(ui: {page: import("playwright-core").Page}, name: string) => import("playwright-core").Locator} */
const primaryCard = (ui, name) =>
  ui.page
    .getByRole("list", { name: "Replicas" })
    .getByRole("listitem")
    .filter({ hasText: name })
    .getByText("Primary for");

browserTest("a switchover needs a confirmation and makes the chosen backup the primary", async (ui) => {
  const before = await cluster.settled();
  const successor = before.replicas.find(({ name }) => name !== before.primary)?.name;
  assert(successor);
  await ui.logIn();
  await ui.button("Switch over").click();
  await ui.button("Cancel").click();
  assert.equal((await cluster.settled()).epoch, before.epoch);

  await ui.perform("Switch over", "Switch over", { "New primary": successor });
  await primaryCard(ui, successor).waitFor();
  await ui.row(before.primary).filter({ hasText: successor }).first().waitFor();
  assert.equal((await cluster.settled(before.epoch)).primary, successor);
});

browserTest("the page keeps its data while no broker answers, and resumes after the primary is killed", async (ui) => {
  const before = await cluster.settled();
  const brokers = before.replicas.map(({ name }) => name);
  const banner = ui.page.getByText("Reconnecting…");
  await ui.logIn();
  await primaryCard(ui, before.primary).waitFor();
  await ui.page.locator("canvas").first().waitFor();

  // A failover alone can be over between two polls. Freezing all brokers makes the outage last until it is seen.
  try {
    for (const name of brokers) cluster.signal(name, "SIGSTOP");
    await banner.waitFor();
    assert(await primaryCard(ui, before.primary).isVisible());
    assert.equal(await ui.page.locator("canvas").count(), 2);
    assert.equal(await ui.page.getByText("No problems", { exact: true }).count(), 0);
  } finally {
    for (const name of brokers) cluster.signal(name, name === before.primary ? "SIGKILL" : "SIGCONT");
  }
  const after = await cluster.settled(before.epoch);
  await ui.page.getByText(`Epoch ${after.epoch} ·`).waitFor();
  await primaryCard(ui, after.primary).waitFor();
  await banner.waitFor({ state: "detached" });
});

browserTest("a move continues after the primary is killed and moves each message once", async (ui) => {
  const bodies = Array.from({ length: 2000 }, (_, index) => String(index));
  await cluster.fill("origin", bodies);
  await cluster.fill("target");
  const before = await cluster.settled();

  // The first batch is committed, but the primary dies and the browser never gets the answer.
  /** @type {string[]} */
  const cursors = [];
  await ui.page.route("**/move", async (route) => {
    const { cursor } = route.request().postDataJSON();
    if (!cursor || cursors.push(cursor) > 1) return route.continue();
    await route.fetch();
    cluster.signal(before.primary, "SIGKILL");
    return route.abort();
  });
  await ui.logInAtQueue("origin");
  await ui.button("Move").click();
  await ui.submit("Move", { "Destination queue": "target", "Number of messages": "1800" });
  await ui.dialog.getByText(/Finished\. Moved .* of 1,800 messages/).waitFor();
  assert.equal(cursors[1], cursors[0]);

  await cluster.settled(before.epoch);
  assert.deepEqual(await cluster.drainBodies("target"), bodies.slice(0, 1800));
  assert.deepEqual(await cluster.drainBodies("origin"), bodies.slice(1800));
});
