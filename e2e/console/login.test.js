// Logging in and out, tags, themes and path prefixes.

const assert = require("node:assert/strict");
const { eventually } = require("./cluster.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("a login survives a reload and ends with the logout", async (ui) => {
  await ui.submitLogin("", "guest", "wrong");
  await ui.page.getByRole("alert").getByText("Could not log in").waitFor();
  await ui.logIn();
  await ui.page.reload();
  await ui.page.getByText("3 of 3 replicas in sync").waitFor();

  const saved = () => ui.page.evaluate(() => JSON.stringify({ ...sessionStorage }));
  assert((await saved()).includes(btoa("guest:guest")));
  await ui.button("Log out").click();
  await ui.button("Log in").waitFor();
  assert(!(await saved()).includes(btoa("guest:guest")));
});

browserTest("tags decide which pages and actions appear, and a deleted user is logged out", async (ui) => {
  const pages = () => ui.page.getByRole("navigation", { name: "Main" }).getByRole("link").allTextContents();
  const common = [
    "Overview",
    "Queues",
    "Exchanges",
    "Transactions",
    "Connections",
    "Channels",
    "Sessions",
    "Virtual hosts",
  ];
  await cluster.api("PUT", "users/viewer", { password: "pässwörd:€", tags: "management" });
  await ui.logIn("#/users", "viewer", "pässwörd:€");
  await ui.heading("Page not available").waitFor();
  await eventually(async () => assert.deepEqual(await pages(), common));
  await ui.open("Overview");
  await ui.page.getByRole("list", { name: "Replicas" }).waitFor();
  assert.equal(await ui.button("Switch over").count(), 0);

  await cluster.api("PUT", "users/viewer", { password: "pässwörd:€", tags: "policymaker" });
  await ui.page.reload();
  await eventually(async () =>
    assert.deepEqual(await pages(), [...common.slice(0, 3), "Links", ...common.slice(3), "Policies"]),
  );
  await ui.open("Policies");
  await ui.button("Create policy").waitFor();
  assert.equal(await ui.button("Create operator policy").count(), 0);

  await cluster.api("DELETE", "users/viewer");
  await ui.page.getByText("Your login is no longer valid").waitFor();
});

browserTest("a missing permission is reported without a logout", async (ui) => {
  await cluster.fill("guarded", ["kept"]);
  await cluster.api("PUT", "users/outsider", { password: "secret", tags: "management" });
  await cluster.api("PUT", "permissions/%2F/outsider", { configure: "^$", write: "^$", read: ".*" });
  await ui.logIn("#/queue?name=guarded", "outsider", "secret");
  await ui.button("Purge").click();
  await cluster.api("PUT", "permissions/%2F/outsider", { configure: "^$", write: "^$", read: "^$" });
  await ui.submit("Purge");
  await ui.dialog
    .getByRole("alert")
    .getByText(/refused/i)
    .waitFor();
  assert(await ui.button("Log out").isVisible());
  assert.deepEqual(await cluster.drainBodies("guarded"), ["kept"]);
});

browserTest("the theme follows the system until the user chooses one", async (ui) => {
  const scheme = () => ui.page.evaluate(() => getComputedStyle(document.body).colorScheme);
  await ui.logIn();
  assert.equal(await scheme(), "light");
  await ui.page.emulateMedia({ colorScheme: "dark" });
  await eventually(async () => assert.equal(await scheme(), "dark"));
  await ui.page.getByLabel("Theme").selectOption("light");
  await ui.page.reload();
  await ui.heading("Overview").waitFor();
  assert.equal(await scheme(), "light");
});

browserTest("the console works behind a path prefix and loads nothing from elsewhere", async (ui) => {
  const prefixed = `${cluster.url}brokers/orders/`;
  /** @type {string[]} */
  const outside = [];
  await ui.page.route("**", (route) => {
    const url = route.request().url();
    if (url.startsWith(prefixed)) return route.continue({ url: url.replace(prefixed, cluster.url) });
    outside.push(url);
    return route.abort();
  });
  ui.url = prefixed;
  await ui.logIn();
  await ui.page.getByText("3 of 3 replicas in sync").waitFor();
  assert.deepEqual(outside, []);
});
