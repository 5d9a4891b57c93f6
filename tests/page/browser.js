// Drives the page in Chromium. The Rust tests and the benchmark start the scripts beside this one, and play the boards.
import assert from "node:assert/strict";
import { existsSync, mkdirSync } from "node:fs";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { closeDialog, openNextDialog, unreachable } from "./phone.js";

/** Only a test that has failed waits this long. The machine may be busy with many emulated boards. */
const TIMEOUT_MS = 400_000;
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 360, height: 740 };
/** The folder that gets a picture of every view that is inspected, if any. */
const PICTURES = process.env.HEARTH_SCREENSHOTS;

/** Chromium, by HEARTH_CHROMIUM or the PATH. */
function executable() {
  const onPath = process.env.PATH.split(delimiter).map((folder) => join(folder, "chromium"));
  const found = process.env.HEARTH_CHROMIUM ?? onPath.find(existsSync);
  assert.ok(found, "there is no chromium in PATH: scripts/setup installs it");
  return found;
}

/**
 * Runs `scenario` with a tab for the server that `link` leads to. It fails if the page has thrown an exception, broken
 * its security policy, opened a dialog of the browser, or asked another server for anything.
 */
export async function withPage(link, scenario, options = {}) {
  const browser = await chromium.launch({ executablePath: executable(), args: ["--disable-gpu", "--disable-quic"] });
  const context = await browser.newContext({
    viewport: DESKTOP,
    locale: "en-GB",
    reducedMotion: "reduce",
    permissions: ["clipboard-read", "clipboard-write"],
    ...options,
  });
  context.setDefaultTimeout(Number(process.env.HEARTH_PAGE_TIMEOUT_MS ?? TIMEOUT_MS));
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => faults.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("console", (line) => /Content Security|Trusted/i.test(line.text()) && faults.push(line.text()));
  page.on("request", (it) => new URL(it.url()).origin === new URL(link).origin || faults.push(`request: ${it.url()}`));
  try {
    await scenario(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(faults.join("\n"), await page.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
    orders?.close();
  }
}

/**
 * Checks the present view: no accessibility violation, light or dark, and every control within reach on a phone. On
 * the phone it also checks the dialogs that its buttons open.
 */
export async function inspect(page, name) {
  await page.locator(".loading", { hasText: "Loading" }).first().waitFor({ state: "detached" });
  await page.evaluate(`window.axe || (() => {${axe.source}})()`);
  await show(page, "dark", PHONE);
  await check(page, `${name}-phone`);
  for (let label; (label = await page.evaluate(openNextDialog)); await page.evaluate(closeDialog)) {
    await check(page, `${name}-${label.toLowerCase().replaceAll(" ", "-")}-phone`);
  }
  // The colours of the dark theme have been checked on the phone.
  for (const colorScheme of PICTURES ? ["dark", "light"] : ["light"]) {
    await show(page, colorScheme, DESKTOP);
    await check(page, `${name}-${colorScheme}`);
  }
}

async function show(page, colorScheme, viewport) {
  await page.emulateMedia({ colorScheme });
  await page.setViewportSize(viewport);
  await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
  await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
}

async function check(page, name) {
  const viewport = page.viewportSize();
  if (PICTURES) {
    mkdirSync(PICTURES, { recursive: true });
    const fullPage = (await page.getByRole("dialog").count()) === 0;
    await page.screenshot({ path: join(PICTURES, `${name}.png`), fullPage });
  }
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
  const found = violations.flatMap(({ id, nodes }) => nodes.map((it) => `${id}: ${it.html}: ${it.failureSummary}`));
  assert.deepEqual(found, [], name);
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  assert.ok(width <= viewport.width, `${name}: it is ${width} pixels wide`);
  if (viewport.width === PHONE.width) assert.deepEqual(await page.evaluate(unreachable), [], name);
}

/** Does `action`, and waits until `selector` has matched. Polling could miss something that shows only briefly. */
export async function glimpse(page, selector, action) {
  await page.evaluate((wanted) => {
    window.glimpsed = new Promise((resolve) => {
      const observer = new MutationObserver(() => document.querySelector(wanted) && resolve(observer.disconnect()));
      observer.observe(document, { subtree: true, childList: true, attributes: true });
    });
  }, selector);
  await action();
  await page.evaluate(() => window.glimpsed);
}

let orders, replies;

/** Has the program that started this script do something to the boards or the server, and returns its reply. */
export async function order(words) {
  orders ??= createInterface({ input: process.stdin });
  replies ??= orders[Symbol.asyncIterator]();
  console.log(words);
  const { value, done } = await replies.next();
  assert.ok(!done, `no reply to ${words}`);
  return value;
}

/** Finds things as a user does: by their role and their words. */
export function finders(page) {
  const byRole = (role) => (name, within = page) => within.getByRole(role, { name, exact: typeof name === "string" });
  const button = byRole("button");
  return {
    button,
    link: byRole("link"),
    heading: byRole("heading"),
    // Other things have labels too, and the previous view may still be showing.
    field: (label) => page.getByLabel(label, { exact: true }).and(page.locator("input, select, textarea")),
    sees: (text, within = page) => within.getByText(text).first().waitFor(),
    /** Goes to a section, and waits until the page has drawn it. */
    section: async (name) => {
      const link = byRole("link")(new RegExp(`^${name}`), page.getByRole("navigation", { name: "Sections" }));
      await link.click();
      await link.and(page.locator("[aria-current=page]")).waitFor();
    },
    answer: (verb) => button(verb, page.getByRole("dialog")).click(),
    board: (name) => page.locator(`[data-board=${name}]`),
    /** The name of the board on whose card a guest's chip is. */
    boardOf: (guest) => page.locator(`[data-board]:has([data-guest=${guest}])`).getAttribute("data-board"),
  };
}
