// Visits every page, tab and dialog. The console's sources say which pages and dialogs there are.
// CONSOLE_TOUR=PATTERN limits the tour to the stops whose names match.

const assert = require("node:assert/strict");
const { readdirSync, readFileSync } = require("node:fs");
const { join } = require("node:path");
const { Cluster, eventually, queuePath } = require("./cluster.js");
const { browserTest } = require("./harness.js");
const { inspect, MARKUP, painted, SCREENS } = require("./inspection.js");
const { LONG, populate, simulateBranches, simulateStandbys } = require("./tour-data.js");

/** @typedef {InstanceType<typeof import("./browser.js").ConsolePage>} ConsolePage */

const { CONSOLE_PICTURES, CONSOLE_TOUR } = process.env;

/** @type {(page: string, name: string, vhost?: string) => string} */
const address = (page, name, vhost = "/") => `#/${page}?${new URLSearchParams({ vhost, name })}`;

/** @type {(ui: ConsolePage, text: string) => Promise<void>} */
async function search(ui, text) {
  await ui.button("Messages").click();
  await ui.page.getByLabel("Find a message").fill(text);
  await ui.button("Find").click();
  await ui.page.getByText(/^Found [1-9]/).waitFor();
}

/**
 * What a stop needs to show its last view.
 * @type {Record<string, (ui: ConsolePage) => Promise<void>>}
 */
const INPUTS = {
  queue: (ui) => search(ui, "Ada Byron"),
  "queue dead letters": (ui) => search(ui, MARKUP),
  async exchange(ui) {
    await ui.button("Trace a route").click();
    await ui.submit("Show route", { "Routing key": LONG, Headers: JSON.stringify({ [LONG]: LONG }) });
    await ui.dialog.getByRole("list", { name: "Route" }).waitFor();
  },
  async definitions({ page }) {
    const queues = ["orders", "refunds", LONG].map((name) => ({ vhost: "/", name, durable: true }));
    const policies = [{ vhost: "/", name: LONG, pattern: "^refunds$", definition: { "max-length": 10 } }];
    const buffer = Buffer.from(JSON.stringify({ queues, policies }));
    await page.getByLabel("Definitions file").setInputFiles({ name: LONG, mimeType: "application/json", buffer });
    await page.getByText("refunds").first().waitFor();
  },
};

/** The names of the components that pages/ and dialogs/ export. */
function exportedViews() {
  return ["pages", "dialogs"].flatMap((folder) => {
    const directory = join(__dirname, "../../broker/management/console", folder);
    const source = readdirSync(directory).map((file) => readFileSync(join(directory, file), "utf8"));
    return source.join("").match(/(?<=export function )[A-Z]\w+(Page|Dialog)\b/g) ?? [];
  });
}

/** Runs in the page. Collects the names of the components that are rendered from now on. */
function recordViews() {
  const { options } = /** @type {typeof import("preact")} */ (Reflect.get(window, "preact"));
  const names = new Set(["LoginPage"]);
  options.vnode = ({ type }) => typeof type === "function" && names.add(type.name);
  return names;
}

class Tour {
  /** @type {string[]} */
  faults = [];
  views = 0;
  #ui;
  #pending = new Set();
  #pressed = new Set();

  /** @param {ConsolePage} ui */
  constructor(ui) {
    this.#ui = ui;
    ui.page.on("request", (request) => this.#pending.add(request));
    ui.page.on("requestfinished", (request) => this.#pending.delete(request));
    ui.page.on("requestfailed", (request) => this.#pending.delete(request));
  }

  /** @param {string} name */
  async look(name) {
    const { page } = this.#ui;
    await eventually(async () => {
      await painted(page);
      assert.equal(this.#pending.size + (await page.getByText("Loading…").count()), 0, `${name} is still loading`);
    });
    const folded = page.locator("details:not(li + li details)");
    await folded.evaluateAll((all) => all.map((details) => details.setAttribute("open", "")));
    const errors = await page.getByRole("alert").allTextContents();
    for (const fault of [
      ...errors.map((text) => `${name}: ${text}`),
      ...(await inspect(page, name, CONSOLE_PICTURES)),
    ]) {
      console.error(fault);
      this.faults.push(fault);
    }
    this.views++;
  }

  /** @type {(name: string, hash: string) => Promise<void>} */
  async visit(name, hash) {
    const { page, url } = this.#ui;
    await page.goto(url + hash);
    await this.look(name);
    await this.#openDialogs(name);
    for (const tab of (await page.locator(".tabs button").all()).slice(1)) {
      await tab.click();
      await this.look(`${name} tab ${await tab.innerText()}`);
      // A selection enables further buttons.
      for (const box of await page.getByRole("checkbox").first().all()) await box.check();
      await this.#openDialogs(name);
    }
    if (name in INPUTS) {
      await INPUTS[name](this.#ui);
      await this.look(`${name} result`);
      if (name === "definitions") await this.#openDialogs(name);
    }
  }

  /**
   * Presses each kind of button once per kind of page.
   * @param {string} name
   */
  async #openDialogs(name) {
    const { page, dialog } = this.#ui;
    const buttons = page.locator(
      'main :is(.actions, .toolbar) > button[type=button]:not([aria-disabled="true"]):visible',
    );
    for (const text of await buttons.allInnerTexts()) {
      const kind = `${page.url().split("?")[0]} ${text}`;
      if (this.#pressed.has(kind)) continue;
      this.#pressed.add(kind);
      await buttons.getByText(text, { exact: true }).first().click();
      await painted(page);
      if ((await dialog.count()) === 0) continue;
      await this.look(`${name} dialog ${text}`);
      await page.keyboard.press("Escape");
      await dialog.waitFor({ state: "detached" });
    }
  }
}

/**
 * The address of each stop, by name. Long names come first, so that the dialogs show them.
 * @type {(ui: ConsolePage, group: InstanceType<typeof Cluster>) => Promise<Record<string, string>>}
 */
async function stops(ui, group) {
  await ui.link("Cluster map").first().waitFor();
  const links = ui.page.getByRole("navigation", { name: "Main" }).getByRole("link");
  const listed = await links.evaluateAll((all) => all.map((link) => link.getAttribute("href") ?? ""));
  const [{ channel_details }] = (await group.api("GET", queuePath(LONG))).consumer_details;
  return {
    ...Object.fromEntries(listed.map((hash) => [hash.slice("#/".length), hash])),
    "queue long": address("queue", LONG),
    queue: address("queue", "orders"),
    "queue dead letters": address("queue", "orders.failed"),
    "queue stream": address("queue", "audit"),
    "queue fragmented": address("queue", "jobs", "pool"),
    "exchange long": address("exchange", LONG),
    exchange: address("exchange", "shop"),
    "vhost long": address("vhost", LONG, LONG),
    vhost: address("vhost", "/"),
    "link long": address("link", LONG),
    link: address("link", "warehouse"),
    connection: address("connection", channel_details.connection_name),
    channel: address("channel", channel_details.name),
    missing: "#/missing",
  };
}

/** @type {(ui: ConsolePage, group: InstanceType<typeof Cluster>) => Promise<void>} */
async function tourOf(ui, group) {
  const { page } = ui;
  const tour = new Tour(ui);
  await simulateBranches(page);
  await simulateStandbys(page);
  ui.url = group.url;
  await page.goto(`${ui.url}#/`);
  await ui.button("Log in").waitFor();
  const rendered = await page.evaluateHandle(recordViews);
  await tour.look("login");
  await ui.logIn("#/");
  for (const [name, hash] of Object.entries(await stops(ui, group))) {
    if (new RegExp(CONSOLE_TOUR ?? "").test(name)) await tour.visit(name, hash);
  }
  await page.setViewportSize(SCREENS.narrow);
  await ui.open("Queues");
  await ui.link(LONG).first().waitFor();
  await ui.row("emails").getByText("paused").waitFor();
  await page.getByRole("button", { name: "Menu", expanded: false }).click();
  await tour.look("menu");

  const seen = await rendered.evaluate((names) => [...names]);
  const missed = exportedViews().filter((name) => !seen.includes(name));
  console.log(`inspected ${tour.views} views in two themes and two sizes; not reached: ${missed.join(" ") || "none"}`);
  assert.deepEqual(tour.faults, []);
  if (!CONSOLE_TOUR) assert.deepEqual(missed, []);
}

browserTest("the inspection reports overflow, parsed markup and an unlabelled field", async (ui) => {
  await ui.page.setContent(`<input style="width: 500px">${MARKUP}`);
  const faults = (await inspect(ui.page, "broken")).join("\n");
  for (const kind of ["overflow", "off the screen", "markup", "label"])
    assert(faults.includes(`narrow.light: ${kind}:`), kind);
});

browserTest(
  "every page, tab and dialog is accessible, fits the screen and keeps markup as text",
  async (ui) => {
    const group = new Cluster("--sets=2");
    let passed = false;
    try {
      await group.ready();
      await populate(group);
      await tourOf(ui, group);
      passed = true;
    } finally {
      await group.stop({ keepLogs: !passed });
    }
  },
  1_200_000,
);
