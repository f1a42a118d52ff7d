// Use without a mouse.

const assert = require("node:assert/strict");
const { eventually } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

/** @typedef {import("playwright-core").Locator} Locator */

/** @param {Locator} target */
const hasFocus = (target) => target.evaluate((element) => element === document.activeElement);

/** @param {Locator} target */
const expectFocus = (target) => eventually(async () => assert(await hasFocus(target), `${target} has no focus`));

/** @param {Locator} target */
async function tabTo(target, key = "Tab") {
  for (let presses = 0; !(await hasFocus(target)); presses++) {
    assert(presses < 30, `${key} does not reach ${target}`);
    await target.page().keyboard.press(key);
  }
}

browserTest("the keyboard is enough to log in, find a queue and purge it", async (ui) => {
  const { keyboard } = ui.page;
  await cluster.fill("typed", ["a", "b"]);
  await ui.page.goto(ui.url);
  await expectFocus(ui.page.getByLabel("User name"));
  await keyboard.type("guest");
  await keyboard.press("Tab");
  await keyboard.type("guest\n");
  await expectFocus(ui.heading("Overview"));
  await tabTo(ui.link("Queues"), "Shift+Tab");
  await keyboard.press("Enter");
  await expectFocus(ui.heading("Queues"));
  await tabTo(ui.page.getByLabel("Filter queues by name"));
  await keyboard.type("typed");
  await ui.expectNames(["typed"]);
  await tabTo(ui.link("typed"));
  await keyboard.press("Enter");

  const purge = ui.page.locator(".page-header").getByRole("button", { name: "Purge" });
  await tabTo(purge);
  await keyboard.press("Enter");
  await expectFocus(ui.button("Cancel"));
  await keyboard.press("Escape");
  await ui.dialog.waitFor({ state: "detached" });
  await expectFocus(purge);
  await ui.expectFigure("Ready", "2");
  await keyboard.press("Enter");
  await tabTo(ui.dialog.getByRole("button", { name: "Purge" }));
  await keyboard.press("Enter");
  await ui.expectFigure("Ready", "0");
  await expectFocus(purge);
});

browserTest("a refresh keeps the keyboard focus and typed text, also when rows change places", async (ui) => {
  await cluster.fill("rank-a", ["1", "2"]);
  await cluster.fill("rank-b", ["1"]);
  await cluster.fill("rank-c");
  await ui.logIn("#/queues?filter=rank-&sort=messages_ready&descending=1");
  await ui.expectNames(["rank-a", "rank-b", "rank-c"]);
  await tabTo(ui.link("rank-c"));
  await cluster.fill("rank-c", ["1", "2", "3"]);
  await ui.expectNames(["rank-c", "rank-a", "rank-b"]);
  assert(await hasFocus(ui.link("rank-c")));

  await tabTo(ui.button("Create queue"), "Shift+Tab");
  await ui.page.keyboard.press("Enter");
  const name = ui.dialog.getByLabel("Name");
  await expectFocus(name);
  await ui.page.keyboard.type("half typed");
  await cluster.drain("rank-c");
  await ui.expectNames(["rank-a", "rank-b", "rank-c"]);
  assert(await hasFocus(name));
  assert.equal(await name.inputValue(), "half typed");
});
