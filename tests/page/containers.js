// node containers.js LINK MARKUP, against fake boards: a container guest's life, and what the server guest offers.
import assert from "node:assert/strict";
import { finders, inspect, order, withPage } from "./browser.js";

const [loginLink, markup] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, answer, section } = finders(page);
  const upload = async (version) => page.locator("input[type=file]").setInputFiles(await order(`archive ${version}`));
  const tabs = () => page.getByRole("navigation", { name: "Guest", exact: true }).getByRole("link").allInnerTexts();
  const actions = () => page.locator(".heading button").allTextContents();
  await page.goto(loginLink);
  await section("Guests");
  await link("New guest").click();
  await link("Container image").click();
  await field("Variables").fill("MODE=a=b\nOLD=1");
  await field("Secrets").fill("swordfish");
  assert.match(await field("Secrets").evaluate((it) => it.validationMessage), /NAME=value/);
  await field("Secrets").fill("# The database\nPASSWORD=swordfish");
  await field("Kept paths").fill("/etc/app");
  await field("Name").fill("app");
  await field("Memory in MiB").fill("128");
  await field("Disk in GiB").fill(`${32 / 1_024}`);
  await inspect(page, "new-container");
  await upload("v1");
  await button("Create guest").click();

  await sees("It has logged nothing.");
  await order("print \x1b[32mready\x1b[0m");
  await sees("ready", page.locator(".log"));
  await order(`print ${markup}`);
  await sees(markup);
  assert.equal(await page.locator(".log").textContent(), `ready\n${markup}\n`);
  await inspect(page, "container-logs");

  await link("Shell").click();
  await sees("Connected");
  await page.keyboard.type("whoami");
  await sees("whoami", page.locator(".xterm-rows"));
  await order("exit");
  await sees("The shell has exited with code 0.");
  await button("New shell").waitFor();
  await inspect(page, "container-shell");

  await link("Summary").click();
  await sees("/etc/app");
  await inspect(page, "container-summary");
  await button("Update").click();
  await upload("v2");
  await answer("Show the plan");
  await answer("Confirm");
  await sees("app-v2.tar", page.locator(".facts"));
  await button("Cancel", page.locator(".tray")).waitFor({ state: "detached" });

  await link("Settings").click();
  await sees("PASSWORD", page.locator(".facts"));
  await inspect(page, "container-settings");
  await button("Edit container").click();
  await field("Variables").fill("MODE=a=b");
  await field("New or changed secrets").fill("TOKEN=swordfish");
  await field("Remove the secret PASSWORD").check();
  await answer("Save");
  await sees("TOKEN", page.locator(".facts"));
  assert.deepEqual(await page.locator(".facts code").allTextContents(), ["MODE=a=b", "TOKEN", "/etc/app"]);
  assert.doesNotMatch(await page.content(), /swordfish/);

  await section("Guests");
  await link("hub").click();
  await sees("server", page.locator(".subtitle"));
  assert.deepEqual(await tabs(), ["Summary", "Console", "Storage", "Settings"]);
  assert.deepEqual(await actions(), ["Migrate", "Reboot", "Restart", "Force restart"]);
  const token = await order("operator");
  const adminSession = await page.evaluate(() => localStorage.getItem("hearth.session"));
  await page.evaluate((secret) => localStorage.setItem("hearth.session", secret), token);
  await page.reload();
  await heading("hub").waitFor();
  assert.deepEqual([await tabs(), await actions()], [["Summary", "Storage"], []]);
  await inspect(page, "server-guest");

  await order("group");
  await section("Services");
  await link("pool-1").waitFor();
  assert.equal(await button("Update").count(), 0);
  await page.evaluate((secret) => localStorage.setItem("hearth.session", secret), adminSession);
  await page.reload();
  await button("Update").click();
  await upload("v2");
  await answer("Show the plan");
  await sees("including those in VOLUMEs");
  await answer("Confirm");
  await link("pool-1").waitFor({ state: "detached" });
  await link("pool-2").click();
  await sees("app-v2.tar", page.locator(".facts"));
});
