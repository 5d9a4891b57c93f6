// node settings.js LINK, against boards with pools: sets up backups and notifications, and clears up after a guest.
import assert from "node:assert/strict";
import { finders, inspect, order, withPage } from "./browser.js";

const [loginLink] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer } = finders(page);
  const row = (name) => page.getByRole("row").filter({ has: page.getByRole("rowheader", { name }) });
  const backupsOfDb = async () => {
    await section("Guests");
    await link("db").click();
    await link("Backups").click();
  };
  const restartServer = async () => {
    await order("stop server");
    await sees("The server is out of reach");
    await order("start server");
    await page.locator(".view.stale").waitFor({ state: "detached" });
  };
  await page.goto(loginLink);
  await heading("All is well").waitFor();
  await section("Data");
  await sees("Backups are not set up");
  await row("orphan").waitFor();
  await inspect(page, "data-empty");

  await link("Set up backups").click();
  await field("Place").selectOption("s3");
  await inspect(page, "backup-setup");
  await field("Place").selectOption("folder");
  const password = await page.locator(".password code").textContent();
  await page.getByLabel("I have stored the password elsewhere").check();
  await field("Try a restore").selectOption("never");
  await field("Schedule").fill("soon");
  await restartServer();
  assert.equal(await page.locator(".password code").textContent(), password);
  await button("Save").click();
  await sees("is not a schedule");
  await button("Hide: Set up backups").click();
  await field("Schedule").fill("manual");
  await button("Save").click();
  await sees("only on request");
  assert.equal(await order(`open ${password}`), "true");
  assert.ok(!(await page.content()).includes(password));

  await backupsOfDb();
  await button("Back up now").click();
  await button("Restore backup 1").waitFor();
  await section("Data");
  await sees("No deleted guest has a backup");
  await order("delete db");
  await row("db").waitFor();
  await row("data").waitFor();
  await inspect(page, "data");
  await button("Export", row("data")).click();
  await answer("Export");
  await section("Images");
  await row("data.img").waitFor();
  await section("Data");
  await button("Remove volume data").click();
  await sees("volume data of alpha is lost");
  await answer("Confirm");
  await row("data").waitFor({ state: "detached" });
  await button("Restore", row("db")).click();
  await answer("Restore");
  await sees("No deleted guest has a backup");
  await button("Export", row("orphan")).click();
  await restartServer();
  await answer("Export");
  await section("Images");
  await row("orphan.img").waitFor();
  await section("Tasks");
  await sees("Done", page.locator(".tasks > li", { hasText: "Restore db" }));

  await section("Events");
  await link("Notifications").click();
  await sees("This server tells nobody of trouble");
  await link("Add target").click();
  await field("Name").fill("hook");
  await field("Kind").selectOption("json");
  await field("URL").fill(await order("url"));
  await inspect(page, "notification-setup");
  await button("Save").click();
  await sees("No failure", row("hook"));
  await button("Test hook").click();
  assert.equal(await order("message"), '"test"');
  await link("Change hook").click();
  assert.equal(await field("URL").inputValue(), "");
  await field("Kind").selectOption("slack");
  await button("Save").click();
  await sees("slack", row("hook"));

  await section("Data");
  await link("Change settings").click();
  await field("Schedule").fill("every 744h");
  await button("Save").click();
  await sees("every 744h");

  // Nothing keeps that schedule or sends anything now, and the page must not suggest it.
  await order("web instead");
  await sees("none here");
  await backupsOfDb();
  await sees("none here");
  assert.equal(await page.getByText("every 744h").count(), 0);
  await section("Events");
  await link("Notifications").click();
  await sees("sends no notifications");
  await sees("Not in use", row("hook"));
  await button("Remove hook").click();
  await answer("Confirm");
  await sees("This server tells nobody of trouble");

  await order("delete db");
  await section("Data");
  await button("Remove the backups of db").click();
  await sees("backup 1 of db");
  await answer("Confirm");
  await sees("No deleted guest has a backup");
  await button("Turn off").click();
  await answer("Confirm");
  await link("Set up backups").click();
  await sees("only when you ask");
  assert.equal(await field("Schedule").count(), 0);
});
