// node change-guest.js LINK, against fake boards: a guest gets more memory, a disk and a name, and is deleted.
import assert from "node:assert/strict";
import { finders, inspect, order, withPage } from "./browser.js";

const [loginLink] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, answer } = finders(page);
  const pending = heading("Pending until its next start");
  const disks = page.getByRole("group", { name: "Disks" });
  const configuration = async () => JSON.parse(await order("configuration"));
  const fromMenu = async (name) => {
    await page.getByLabel("More actions").click();
    await button(name).click();
  };
  const setMemory = async (mib) => {
    await button("Edit").click();
    await field("Memory in MiB").fill(mib);
    await answer("Save");
    await sees(`memory 16 MiB -> ${mib} MiB`, page.locator(".card"));
  };
  await page.goto(loginLink);
  await page.locator("[data-guest=db]").click();
  await link("Settings").click();
  await sees("changes go there too");
  const original = await configuration();

  await setMemory("24");
  assert.match(await configuration(), /memory = "24M"/);
  await button("Revert").click();
  await pending.waitFor({ state: "detached" });
  assert.equal(await configuration(), original.replace("memory = 16", 'memory = "16M"'));

  await setMemory("48");
  await button("Add disk").click();
  await field("Size in GiB").fill("0.001");
  await field("Name").fill("logs");
  await answer("Add disk");
  await sees("db-logs", disks);
  await sees("(with db-logs)", page.locator(".card"));
  await inspect(page, "settings");

  await button("Rename").click();
  await field("New name").fill("sql");
  await answer("Rename");
  await heading("sql").waitFor();
  await pending.waitFor();
  await fromMenu("Force restart");
  await answer("Confirm");
  await pending.waitFor({ state: "detached" });
  await sees("48 MiB", page.locator(".subtitle"));
  await sees("db-data", disks);
  await button("Grow", disks).nth(1).waitFor();
  assert.match(await order("volumes"), /db-logs/);

  await fromMenu("Force stop");
  await answer("Confirm");
  await button("Start").waitFor();
  await fromMenu("Delete");
  await field("Delete its volumes too").check();
  await answer("Delete");
  await sees("whatever is on volume db-logs of alpha is lost");
  await answer("Confirm");
  await heading("Guests").waitFor();
  assert.equal(await order("volumes"), "orphan store");
});
