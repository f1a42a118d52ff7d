// What is wrong, why the primary changed, and the backups.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { join } = require("node:path");
const { withinFiveActions } = require("./actions.js");
const { browserTest, cluster } = require("./harness.js");

browserTest("the overview leads to the reason why a shovel fails", async (ui) => {
  const name = "<b>invoices-to-billing";
  const target = `parameters/shovel/%2F/${encodeURIComponent(name)}`;
  const destination = { "dest-uri": `amqp://billing:outdated@${cluster.gateway}`, "dest-queue": "billing" };
  await cluster.api("PUT", target, { value: { "src-uri": "amqp://", "src-queue": "unsent-invoices", ...destination } });
  const problem = ui.page.locator(".problem").filter({ hasText: name });
  try {
    await ui.logIn();
    await withinFiveActions(ui, async () => {
      await problem.getByText("ACCESS_REFUSED").waitFor();
      assert.equal(await ui.page.getByText("No problems").count(), 0);
      await problem.getByRole("link", { name: "Show link" }).click();
      await ui.heading(name).waitFor();
      await ui.page.getByText("ACCESS_REFUSED").waitFor();
    });
    await ui.page.goBack();
    await problem.waitFor();
  } finally {
    await cluster.api("DELETE", target);
  }
  await problem.waitFor({ state: "detached" });
});

browserTest("the overview says why the last failover happened and how long it took", async (ui) => {
  const before = await cluster.settled();
  cluster.signal(before.primary, "SIGKILL");
  const after = await cluster.settled(before.epoch);
  await ui.logIn();
  await withinFiveActions(ui, async () => {
    const latest = ui.page.getByRole("table", { name: "Changes of primary" }).locator("tbody tr").first();
    await latest.getByText(/^[\d.]+ m?s$/).waitFor();
    const [, reason, from, to] = await latest.locator("td").allTextContents();
    // The elector may see the broken connections before it sees the exit.
    assert.match(reason, /process ended without a switchover|stopped answering both/);
    assert.deepEqual([from, to], [before.primary, after.primary]);
  });
});

browserTest("the overview is not green with an incomplete, refused or missing report", async (ui) => {
  const healthy = { status: 200, json: { problems: [], incomplete: [], unchecked: [] } };
  /** @type {{status: number, json: unknown}} */
  let answer = healthy;
  await ui.page.route("**/understudy/problems", (route) => route.fulfill(answer));
  await ui.logIn();
  const answers = {
    "Checks incomplete": { status: 200, json: { ...healthy.json, incomplete: ["The queues have not been checked."] } },
    "Status unknown": { status: 404, json: { reason: "Not Found" } },
    "If this lasts": { status: 503, json: { reason: "no primary is available" } },
  };
  for (const [text, next] of Object.entries(answers)) {
    answer = healthy;
    await ui.page.getByText("No problems").waitFor();
    answer = next;
    await ui.page.getByText(text).waitFor();
    assert.equal(await ui.page.getByText("No problems").count(), 0);
  }
});

browserTest("the overview leads to a backup with its size and outcome", async (ui) => {
  const program = join(process.env.BIN_DIR ?? "", "understudy");
  const command = ["backup", "create", join(cluster.directory, "all.backup"), "--dir", cluster.directory];
  execFileSync(program, command, { env: { USER: "night-shift" }, stdio: "pipe", timeout: 60_000 });
  await ui.logIn();
  await ui.open("Standbys and backups");
  assert.match(await ui.row("night-shift").innerText(), /Sent.*\d (B|KiB|MiB)/s);
});

browserTest("a chart is redrawn only when its points change", async (ui) => {
  const history = await cluster.api("GET", "understudy/history");
  await ui.page.route("**/understudy/history", (route) => route.fulfill({ json: history }));
  await ui.logIn();
  const canvas = ui.page.locator("canvas").first();
  await canvas.waitFor();
  async function twoPolls() {
    for (let poll = 0; poll < 2; poll++) await ui.page.waitForResponse("**/api/overview");
  }
  await twoPolls();
  await canvas.evaluate((element) => {
    const context = /** @type {HTMLCanvasElement} */ (element).getContext("2d");
    if (context) context.clearRect = () => element.setAttribute("data-redrawn", "");
  });
  const redrawn = ui.page.locator("canvas[data-redrawn]");
  await twoPolls();
  assert.equal(await redrawn.count(), 0);
  history.points = [history.fields.map(() => Date.now())];
  await redrawn.waitFor();
});

browserTest("a name cannot reverse the text around it", async (ui) => {
  const [name, shown] = ["reversed\u202e5999", "reversed\\u{202e}5999"];
  await cluster.fill(name, ["body\u2067"]);
  await cluster.api("PUT", "parameters/shovel/%2F/reversed%E2%80%AE", {
    value: { "src-uri": "amqp://", "src-queue": name, "dest-uri": "amqp://127.0.0.1:1", "dest-queue": name },
  });
  try {
    await ui.logIn("#/queues");
    await ui.page.getByPlaceholder("Filter by name").fill("reversed");
    await ui.link(shown).click();
    await ui.heading(shown).waitFor();
    for (const page of ["", "Links", "Overview"]) {
      if (page) await ui.open(page);
      await ui.page.getByText("reversed\\u{202e}").first().waitFor({ timeout: 90_000 });
      const text = (await ui.page.title()) + (await ui.page.locator("body").textContent());
      assert.doesNotMatch(text, /\p{Bidi_Control}/u);
    }
  } finally {
    await cluster.api("DELETE", "parameters/shovel/%2F/reversed%E2%80%AE");
    await cluster.api("DELETE", `queues/%2F/${encodeURIComponent(name)}`);
  }
});
