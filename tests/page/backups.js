// node backups.js LINK, against fake boards and an empty repository: a backup, and the ways back to it.
import assert from "node:assert/strict";
import { finders, inspect, withPage } from "./browser.js";

const [loginLink] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer } = finders(page);
  await page.goto(loginLink);
  await heading("All is well").waitFor();
  await sees("0 of 2 guests", page.locator(".totals"));
  await page.locator("[data-guest=files]").click();
  await link("Backups").click();
  await sees("This guest is not backed up");

  await section("Overview");
  await page.locator("[data-guest=db]").click();
  await link("Backups").click();
  await sees("None yet.");
  await button("Back up now").click();
  await button("Restore backup 1").waitFor();
  await button("Try a restore").click();
  await sees("Passed: ");
  await inspect(page, "backups");

  await button("Files in backup 1").click();
  await button("notes/").click();
  await button("Download to buy").waitFor();
  await inspect(page, "backup-files");
  for (const [label, name] of [["Download to buy", "to buy"], ["Download this folder", "notes.zip"]]) {
    const [download] = await Promise.all([page.waitForEvent("download"), button(label).click()]);
    assert.equal(download.suggestedFilename(), name);
  }
  await button("Close").click();

  await button("Restore backup 1").click();
  await sees("since the backup is rolled back");
  await page.keyboard.press("Escape");
  await button("Restore beside").click();
  await field("Name of the new guest").fill("copy");
  await field("Start it").check();
  await answer("Restore");
  await section("Overview");
  await page.locator(".board [data-guest=copy]").waitFor();
  await sees("1 of 3 guests", page.locator(".totals"));
  await inspect(page, "overview-backups");
});
