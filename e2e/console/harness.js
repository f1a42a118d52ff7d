// Runs each test in a new browser context. All tests share one cluster, so each uses its own names.

const assert = require("node:assert/strict");
const { join } = require("node:path");
const { after, before, test } = require("node:test");
const { ConsolePage, launch, serveFromSource } = require("./browser.js");
const { Cluster } = require("./cluster.js");

const cluster = new Cluster();
const browser = launch();
let failed = false;

before(() => cluster.ready(), { timeout: 60_000 });

after(async () => {
  await cluster.stop({ keepLogs: failed || cluster.url === "" });
  await (await browser).close();
});

/** @type {(name: string, body: (ui: InstanceType<typeof ConsolePage>) => Promise<void>, timeout?: number) => void} */
function browserTest(name, body, timeout = 120_000) {
  test(name, { timeout }, async () => {
    await cluster.settled();
    const page = await (await browser).newPage({ viewport: { width: 1280, height: 900 }, ignoreHTTPSErrors: true });
    if (process.env.CONSOLE_FROM_SOURCE) await serveFromSource(page);
    const ui = new ConsolePage(page, cluster.url);
    try {
      await body(ui);
      assert.deepEqual(ui.errors, []);
    } catch (error) {
      failed = true;
      console.error(...ui.errors);
      await page.screenshot({ path: join(cluster.directory, `${name.replace(/\W+/g, "-")}.png`) });
      throw error;
    } finally {
      await page.close();
    }
  });
}

module.exports = { browserTest, cluster };
