// node views.js LINK, against fake boards: every view, at rest and busy, by mouse and by keyboard.
import assert from "node:assert/strict";
import { finders, glimpse, inspect, order, withPage } from "./browser.js";

const [loginLink] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer, board, boardOf } = finders(page);
  const focused = () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);
  /** Presses Tab until something with this name has the focus, and then Enter. */
  const reach = async (name) => {
    for (let presses = 0; !(await focused()).trim().startsWith(name); presses++) {
      assert.ok(presses < 60, `the keyboard does not reach ${name}`);
      await page.keyboard.press("Tab");
    }
    await page.keyboard.press("Enter");
  };
  await page.goto(loginLink);
  await heading("All is well").waitFor();
  assert.ok(!page.url().includes("login"));
  await sees("files stays down", board("gamma"));
  await sees("The loss of gamma would leave a guest down");
  await inspect(page, "overview");

  await reach("Guests");
  await field("Search").fill("10.7.0.2");
  await link("web").waitFor({ state: "detached" });
  await inspect(page, "guests");
  await reach("db");
  await sees("It reboots on another board");
  await sees("db is running on");
  await glimpse(page, "[aria-label=Copied]", () => reach("Copy 10.7.0.21"));
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "10.7.0.21");
  await reach("Protect its memory");
  await sees("It keeps running on its standby");
  await inspect(page, "guest");

  await link("Console").click();
  await sees("login:", page.locator(".xterm-rows"));
  await page.keyboard.type("root");
  await page.keyboard.press("Control+]");
  assert.equal(await focused(), "Paste");
  await reach("Full screen");
  await page.locator(".console:fullscreen").waitFor();
  await button("Full screen").click();
  await page.locator(".console:fullscreen").waitFor({ state: "detached" });
  await inspect(page, "console");
  while (JSON.parse(await order("typed")) !== "root") await page.waitForTimeout(50);

  await link("Storage").click();
  await sees("beta: in sync");
  await button("Take snapshot").click();
  await field("Name").fill("monday");
  await page.keyboard.press("Enter");
  await button("Roll back to monday").waitFor();
  await inspect(page, "storage");
  await button("Delete monday").click();
  await sees("What is lost or replaced");
  assert.equal(await focused(), "Cancel");
  await inspect(page, "confirmation");
  await page.keyboard.press("Escape");
  await section("Tasks");
  await sees("Cancelled");
  await page.goBack();
  await button("Delete monday").click();
  await answer("Confirm");
  await sees("None yet.");

  await page.getByLabel("More actions").click();
  await button("Clone").click();
  await inspect(page, "clone");
  await answer("Cancel");

  await section("Services");
  await sees("Serving");
  await inspect(page, "services");

  await section("Overview");
  await link("gamma").click();
  await sees("58.4 °C");
  const [, version] = (await page.locator(".brand").innerText()).match(/Hearth (\d\S+)/);
  await sees(version, page.locator("main"));
  await sees("store");
  await inspect(page, "board");
  await button("Drain").click();
  await answer("Drain");
  await sees("files stays");
  await button("Undrain").click();
  await button("Drain").click();
  await answer("Drain");
  await button("Undrain").waitFor();

  // Advice in the cluster's sentences comes with buttons.
  await section("Overview");
  await page.getByText(/^\d+ notes$/).click();
  await button("Undrain gamma").click();
  await button("Undrain gamma").waitFor({ state: "detached" });
  await page.locator("[data-guest=files]").click();
  await page.getByLabel("More actions").click();
  await button("Force stop").click();
  await answer("Confirm");
  await button("Start files").click();
  await sees("files is running on gamma");

  await order("endless migrations");
  await section("Overview");
  const home = await boardOf("web");
  await page.locator("[data-guest=web]").click();
  await button("Migrate").click();
  await answer("Migrate");
  await heading(/^Migrating to/).waitFor();
  await section("Overview");
  await sees("arriving");
  await inspect(page, "overview-busy");
  await section("Tasks");
  await inspect(page, "tasks");
  await button("Cancel: Migrate web").click();
  await sees("is cancelled");
  await section("Guests");
  await link("web").click();
  await heading(/^Migrating to/).waitFor({ state: "detached" });
  await sees(`on ${home}`);

  await section("Events");
  await field("Guest").selectOption("db");
  await field("Search").fill("snapshot");
  await page.locator(".events").getByText("Migrate").first().waitFor({ state: "detached" });
  await sees("local started task 2: Take snapshot monday of db");
  await inspect(page, "events");

  await section("Overview");
  await order("off gamma");
  await sees("Offline", board("gamma"));
  await sees("Check its power and network");
  await sees("paused", page.locator("[data-board=gamma] [data-guest=files]"));
  await inspect(page, "overview-broken");
  await page.locator("[data-guest=files]").click();
  await heading("Why it does not run").waitFor();
  await inspect(page, "guest-broken");

  await section("Overview");
  await sees("cannot be delivered to phone: cannot read");
  await section("Events");
  await link("Notifications").click();
  await sees("gamma was lost");
  await sees("Failing");
  await inspect(page, "notifications");
});
