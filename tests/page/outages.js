// node outages.js LINK, against fake boards without guests: empty views, refusals, outages, and signing in.
import assert from "node:assert/strict";
import { finders, inspect, order, withPage } from "./browser.js";

const [loginLink] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer } = finders(page);
  await page.goto(loginLink);
  await heading("All is well").waitFor();
  for (const [name, text] of [
    ["Guests", "No guests yet"],
    ["Services", "No services yet"],
    ["Images", "There is none yet"],
    ["Tasks", "No tasks yet"],
  ]) {
    await section(name);
    await sees(text);
    await inspect(page, `${name.toLowerCase()}-empty`);
  }

  await section("Overview");
  await link("New guest").click();
  await inspect(page, "new-guest");
  await field("Name").fill("nas");
  await button("Create guest").click();
  await sees("Choose what the guest boots");
  const letter = { name: "letter.img", mimeType: "text/plain", buffer: Buffer.alloc(1 << 20, "Dear Anna") };
  await page.getByLabel("Drop a disk image here").setInputFiles(letter);
  await sees("letter.img has no UEFI boot loader");
  assert.ok(await button("Create guest").isDisabled());
  await inspect(page, "new-guest-unusable");

  // A protective MBR without its GPT may still boot, so only the creation fails, for lack of memory.
  await button("Choose another").click();
  const disk = Buffer.alloc(1 << 20);
  disk.write("55aa", 510, "hex");
  disk.write("ee", 450, "hex");
  await page.getByLabel("Drop a disk image here").setInputFiles({ ...letter, name: "odd.img", buffer: disk });
  await sees("It holds a disk of 1");
  await field("Memory in MiB").fill("1000000");
  await button("Create guest").click();
  await sees("Failed");
  assert.equal(await field("Name").inputValue(), "nas");
  await inspect(page, "new-guest-refused");
  await section("Images");
  await button("Delete letter.img").waitFor();
  await inspect(page, "images");

  await section("Overview");
  await order("off all");
  await sees("The cluster is out of reach");
  await heading("The present state is unknown").waitFor();
  await inspect(page, "cluster-lost");
  await link("alpha").click();
  assert.ok(await button("Drain").isDisabled());
  await order("on all");
  await section("Overview");
  await heading("All is well").waitFor();

  await order("stop server");
  await sees("The server is out of reach");
  await heading("The present state is unknown").waitFor();
  await inspect(page, "server-lost");
  await order("start server");
  await heading("All is well").waitFor();

  // A form outlives a server that returns before its boards.
  await link("New guest").click();
  await field("Name").fill("typed");
  await order("stop server");
  await sees("The server is out of reach");
  await order("off all");
  await order("start server");
  await sees("The cluster is out of reach");
  await order("on all");
  await page.locator(".outage").waitFor({ state: "detached" });
  assert.equal(await field("Name").inputValue(), "typed");
  await section("Overview");
  await heading("All is well").waitFor();

  await link("Tokens").click();
  await button("Revoke root").click();
  await answer("Revoke");
  await sees("There are no tokens");
  await section("Overview");
  await link("Create a token").click();
  await button("New token").click();
  await field("Name").fill("the wall");
  await field("Role").selectOption("viewer");
  await answer("Create");
  await sees("letters, digits");
  await field("Name").fill("wall");
  await answer("Create");
  const token = await page.locator(".password code").textContent();
  await button("Revoke wall").waitFor();
  await inspect(page, "tokens");

  await button("Sign out").click();
  await page.goto(loginLink);
  await sees("This link has been used");
  await inspect(page, "sign-in");
  await field("Token").fill(token);
  await button("Sign in").click();
  await heading("All is well").waitFor();
  assert.equal(await link("New guest").count(), 0);
  await order("token revoke wall");
  await sees("Your session has ended");
});
