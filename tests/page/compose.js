// node compose.js LINK MARKUP, against fake boards: a Compose guest's projects.
import assert from "node:assert/strict";
import { finders, inspect, withPage } from "./browser.js";

const [loginLink, markup] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, field, sees, answer, section } = finders(page);
  const project = (name) => page.getByRole("region", { name: `Project ${name}` });
  await page.goto(loginLink);
  await section("Guests");
  await link("New guest").click();
  await link("Compose file").click();
  await field("Project name").fill("shop");
  await field("Compose file").fill(`# ${markup}\nservices: {}`);
  await field(".env").fill("PASSWORD=swordfish");
  await field("Name").fill("apps");
  await field("Memory in MiB").fill("128");
  await field("Disk in GiB").fill(`${32 / 1_024}`);
  await inspect(page, "new-compose");
  await button("Create guest").click();

  await sees("healthy", project("shop"));
  await sees("8080:80/tcp", project("shop"));
  await button("Log of web").click();
  await sees("the log of shop");
  await inspect(page, "compose-summary");

  await button("Edit", project("shop")).click();
  assert.equal(await field("Compose file").inputValue(), `# ${markup}\nservices: {}\n`);
  await field("Compose file").fill("invalid");
  await answer("Start");
  await sees("replaces 1 file of it: compose.yaml");
  await answer("Confirm");
  await sees("did not find expected key", page.getByRole("dialog"));
  await inspect(page, "compose-editor");
  await field("Compose file").fill("sick");
  await answer("Start");
  await answer("Confirm");
  await sees("unhealthy", project("shop"));

  await button("Add project").click();
  await field("Project name").fill("shop");
  await field("Compose file").fill("services: {}");
  await answer("Start");
  await sees("deletes 1 file of it: .env");
  await button("Cancel", page.getByRole("dialog").filter({ hasText: "deletes 1 file" })).click();
  await sees("cancelled", page.getByRole("dialog"));
  await field("Project name").fill("films");
  await answer("Start");
  await button("Take down", project("films")).click();
  await field("Delete its data too").check();
  await answer("Show the plan");
  await sees("with 3 MiB of files");
  await answer("Confirm");
  await project("films").waitFor({ state: "detached" });
  assert.doesNotMatch(await page.content(), /swordfish/);
});
