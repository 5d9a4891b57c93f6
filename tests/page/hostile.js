// node hostile.js LINK MARKUP, against fake boards whose guests, agents and logs say that markup.
import assert from "node:assert/strict";
import { finders, order, withPage } from "./browser.js";

const [loginLink, markup] = process.argv.slice(2);

await withPage(loginLink, async (page) => {
  const { button, link, heading, field, sees, section, answer } = finders(page);
  const staysText = async (within = page) => {
    await sees(markup, within);
    assert.equal(await page.locator("#app script, img[src=x], a[href^=javascript]").count(), 0);
  };
  await order("be hostile");
  await page.goto(loginLink);
  await heading("All is well").waitFor();

  await page.locator("[data-guest=web]").click();
  // Of what the agent says, only the valid address is shown.
  await sees("10.7.0.99");
  assert.equal(await page.locator("img[src=x]").count(), 0);
  await link("Console").click();
  const screen = page.locator(".xterm-rows");
  await staysText(screen);
  await screen.getByText("link").click({ force: true });
  assert.equal(await page.title(), "web · home · Hearth");
  await page.keyboard.type("only this");
  while (!JSON.parse(await order("typed")).includes("only this")) await page.waitForTimeout(50);
  assert.equal(JSON.parse(await order("typed")), "only this");

  await page.getByLabel("More actions").click();
  await button("Force restart").click();
  await answer("Confirm");
  await link("Summary").click();
  await staysText();

  await section("Overview");
  await link("alpha").click();
  await staysText(page.locator(".log"));

  // What a user says goes into tasks, errors and events.
  await section("Services");
  await button("New service").click();
  await field("Name").fill("www");
  await field("Address").fill("10.7.0.50");
  await field("TCP port").fill("80");
  await field("Back ends").fill("db");
  await field("Path of an HTTP health check").fill(markup);
  await answer("Create");
  await sees("Failed");
  await page.evaluate(async (snapshot) => {
    const headers = { authorization: `Bearer ${localStorage.getItem("hearth.session")}` };
    await fetch("/api/v1/guests/db/snapshots", { method: "POST", headers, body: JSON.stringify({ snapshot }) });
  }, markup);
  await section("Tasks");
  await staysText(page.locator(".tasks"));
  await section("Events");
  await staysText(page.locator(".events"));
  await page.evaluate((name) => (location.hash = `#/guests/${encodeURIComponent(name)}`), markup);
  await staysText(page.locator("h1"));

  // Even a mistake in the page could not turn text into markup.
  const fresh = await page.context().newPage();
  await fresh.goto(new URL(loginLink).origin);
  await assert.rejects(
    fresh.evaluate((text) => (document.body.innerHTML = text), markup),
    /TrustedHTML/,
  );
});
