// node screenshot.js LINK FILE, for scripts/screenshot: a picture of the overview.
import { finders, withPage } from "./browser.js";

const [loginLink, path] = process.argv.slice(2);
/** The load of the guests' boot has left the boards' averages by then. */
const SETTLE_MS = 15_000;

const takePicture = async (page) => {
  await page.goto(loginLink);
  await finders(page).heading("All is well").waitFor();
  await page.waitForTimeout(SETTLE_MS);
  await page.screenshot({ path });
};
await withPage(loginLink, takePicture, { viewport: { width: 1280, height: 760 }, deviceScaleFactor: 1.5 });
