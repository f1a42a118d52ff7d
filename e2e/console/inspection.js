// Checks what a page shows, in both themes on a desktop and a phone: accessibility, overflow and injected markup.

const { join } = require("node:path");
const axe = require("axe-core");

/** Put into names. If it is ever parsed as HTML, the page has an element with the attribute. */
const MARKUP = `"'><i data-injected>x</i>`;

const SCREENS = { wide: { width: 1360, height: 860 }, narrow: { width: 390, height: 844 } };

/** Runs in the page. */
function layoutFaults() {
  const root = document.querySelector("dialog") ?? document.documentElement;
  /** @param {Element} element */
  const describe = (element) => element.outerHTML.replace(/\s+/g, " ").slice(0, 140);
  const boxes = [root, ...root.querySelectorAll(".card, .scroll, .callout, .sidebar, .figures div")];
  const outside = [...root.querySelectorAll("a, button, input, select, textarea")].filter((control) => {
    const { left, right } = control.getBoundingClientRect();
    return left < 0 || right > innerWidth;
  });
  return [
    ...boxes.filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => `overflow: ${describe(box)}`),
    ...outside.map((control) => `off the screen: ${describe(control)}`),
    ...[...document.querySelectorAll("[data-injected]")].map((element) => `markup: ${describe(element)}`),
  ];
}

/**
 * Runs in the page.
 * @param {boolean} coloursOnly
 */
async function accessibilityFaults(coloursOnly) {
  const { violations } = await axe.run(document.querySelector("dialog") ?? document, {
    resultTypes: ["violations"],
    preload: false,
    ...(coloursOnly && { runOnly: ["color-contrast", "link-in-text-block"] }),
  });
  return violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .map(({ id, nodes: [first] }) => `${id}: ${first.html.slice(0, 140)} ${first.any[0]?.message ?? ""}`);
}

/**
 * Charts and tables follow a new size within three frames.
 * @param {import("playwright-core").Page} page
 */
function painted(page) {
  return page.evaluate(async () => {
    for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
  });
}

/**
 * Returns the faults of the open dialog, or else of the page. It leaves the page wide and light.
 * @param {import("playwright-core").Page} page
 * @param {string} name
 * @param {string} [pictures] A directory for screenshots.
 */
async function inspect(page, name, pictures) {
  if (await page.evaluate(() => !("axe" in window))) await page.evaluate(axe.source);
  const fullPage = (await page.locator("dialog").count()) === 0;
  const faults = [];
  for (const screen of /** @type {const} */ (["narrow", "wide"])) {
    await page.setViewportSize(SCREENS[screen]);
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      await page.emulateMedia({ colorScheme });
      await painted(page);
      const view = `${name.toLowerCase().replace(/\W+/g, "-")}.${screen}.${colorScheme}`;
      // The themes differ only in their colours.
      const found = [
        await page.evaluate(layoutFaults),
        await page.evaluate(accessibilityFaults, colorScheme === "dark"),
      ];
      faults.push(...found.flat().map((fault) => `${view}: ${fault}`));
      if (pictures) await page.screenshot({ path: join(pictures, `${view}.png`), fullPage });
    }
  }
  return faults;
}

module.exports = { inspect, MARKUP, painted, SCREENS };
