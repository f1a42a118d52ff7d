// Counts a user's actions in the page itself, so that a test cannot leave one out.

const assert = require("node:assert/strict");

const MAX_ACTIONS = 5;

/** Runs in the page. A click, Enter, and filling in one field are one action each. */
function recordActions() {
  /** @type {string[]} */
  const actions = [];
  /** @type {EventTarget | null} */
  let previous = null;
  let enterIsDown = false;
  /** @param {Event} event */
  function record({ type, target }) {
    const element = /** @type {HTMLElement} */ (target);
    actions.push(`${type} ${(element.ariaLabel ?? element.getAttribute("name") ?? element.textContent).slice(0, 40)}`);
    previous = target;
  }
  addEventListener("click", (event) => event.isTrusted && !enterIsDown && record(event), true);
  addEventListener("input", (event) => event.target !== previous && record(event), true);
  /** @param {KeyboardEvent} event */
  function onKey(event) {
    enterIsDown = event.type === "keydown" && event.key === "Enter";
    if (enterIsDown) record(event);
  }
  addEventListener("keydown", onKey, true);
  addEventListener("keyup", onKey, true);
  return actions;
}

/**
 * Runs a task that starts on the overview, and fails if it takes more than five actions. Returns the actions.
 * @type {(ui: InstanceType<typeof import("./browser.js").ConsolePage>, task: () => Promise<unknown>) => Promise<string[]>}
 */
async function withinFiveActions(ui, task) {
  await ui.heading("Overview").waitFor();
  const recorded = await ui.page.evaluateHandle(recordActions);
  await task();
  const actions = await recorded.jsonValue();
  assert(actions.length <= MAX_ACTIONS, `the task took ${actions.length} actions: ${actions.join("; ")}`);
  console.log(`actions from the overview: ${actions.length} (${actions.join("; ")})`);
  return actions;
}

module.exports = { withinFiveActions };
