// node first-day.js LINK IMAGE, against a lab: make a guest from an image, type at its console, pull its board's plug,
// and see it go on.
import assert from "node:assert/strict";
import { finders, glimpse, inspect, withPage } from "./browser.js";

const [loginLink, image] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer, board, boardOf } = finders(page);
  const screen = page.locator(".xterm-rows");
  await page.goto(loginLink);
  await heading("All is well").waitFor();

  await link("New guest").click();
  await page.getByLabel("Drop a disk image here").setInputFiles(image);
  await field("Name").fill("nas");
  await field("Memory in MiB").fill("192");
  await page.getByLabel("Keep running when its board fails").check();
  await glimpse(page, "[role=progressbar][aria-label='Create guest nas']", () => button("Create guest").click());

  await sees("/ #", screen);
  await page.keyboard.type("answer=$((6 * 7)); echo set $answer\n");
  await sees("set 42", screen);
  await inspect(page, "lab-console");

  await section("Overview");
  const first = await boardOf("nas");
  await sees("nas keeps running", board(first));
  await heading("All is well").waitFor();
  await button(`Pull plug: ${first}`).click();
  await answer("Confirm");
  await sees("Offline", board(first));
  await page.locator(`[data-board]:not([data-board=${first}]) [data-guest=nas]`).waitFor();
  await inspect(page, "lab-failover");

  const second = await boardOf("nas");
  await page.locator("[data-guest=nas]").click();
  await page.locator(".uplot canvas").waitFor();
  await inspect(page, "lab-guest");
  await link("Console").click();
  await sees(`Connected, on ${second}`);
  await page.evaluate(() => navigator.clipboard.writeText("echo still $answer\n"));
  await button("Paste").click();
  await sees("still 42", screen);

  await section("Overview");
  await button(`Plug in: ${first}`).click();
  await heading("All is well").waitFor();
  assert.equal(await boardOf("nas"), second);
  await button(`Cut cable: ${first}`).click();
  await sees("Offline", board(first));
  await button(`Reconnect: ${first}`).click();
  await sees("Online", board(first));
});
