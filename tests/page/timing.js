// node timing.js LINK GUESTS, for the benchmark: how long the overview takes to draw, and a change to show in it.
import { order, withPage } from "./browser.js";

const [loginLink, guests] = process.argv.slice(2);
const CHANGES = 20;

/** Runs in the page. `whenDrawn` resolves after the first frame that shows `count` matches of `selector`. */
function addStopwatch() {
  window.whenDrawn = (selector, count) =>
    new Promise((resolve) => {
      const observer = new MutationObserver(() => {
        if (document.querySelectorAll(selector).length < count) return;
        observer.disconnect();
        // A timer that is set in a frame's callback runs after that frame is painted.
        requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
      });
      observer.observe(document, { subtree: true, childList: true, attributes: true });
    });
}

await withPage(loginLink, async (page) => {
  await page.addInitScript(`(${addStopwatch})(); window.drawn = whenDrawn("[data-guest]", ${guests});`);
  await page.goto(loginLink);
  const overviewMs = await page.evaluate(() => window.drawn);
  let slowestMs = 0;
  for (let guest = 0; guest < CHANGES; guest++) {
    const changed = `[data-guest=g${guest}]:not([title=Running])`;
    await page.evaluate((selector) => void (window.drawn = window.whenDrawn(selector, 1)), changed);
    const decided = Number(await order(`stop g${guest}`));
    const shown = await page.evaluate(async () => performance.timeOrigin + (await window.drawn));
    slowestMs = Math.max(slowestMs, shown - decided);
    // The next change must not be one of this guest's later steps. The odd pause shifts the phase of the polls.
    await page.locator(`[data-guest=g${guest}][title=Stopped]`).waitFor();
    await page.waitForTimeout(237);
  }
  await order(`figures ${overviewMs} ${slowestMs}`);
});
