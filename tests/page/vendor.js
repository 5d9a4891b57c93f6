// Copies the page's libraries from their npm packages into the program's source. With --check it only compares them.
import { copyFileSync, mkdirSync, readFileSync } from "node:fs";
import { basename } from "node:path";

/** The published files of each package, by the folder that gets them. */
const LIBRARIES = {
  preact: ["preact/LICENSE", "preact/dist/preact.mjs", "preact/hooks/dist/hooks.mjs"],
  htm: ["htm/LICENSE", "htm/dist/htm.mjs"],
  uplot: ["uplot/LICENSE", "uplot/dist/uPlot.esm.js", "uplot/dist/uPlot.min.css"],
  xterm: ["@xterm/xterm/LICENSE", "@xterm/xterm/lib/xterm.mjs", "@xterm/xterm/css/xterm.css"],
  "xterm-fit": ["@xterm/addon-fit/LICENSE", "@xterm/addon-fit/lib/addon-fit.mjs"],
};

for (const [name, files] of Object.entries(LIBRARIES)) {
  const folder = new URL(`../../ctl/server/page/vendor/${name}/`, import.meta.url);
  for (const file of files) {
    const [from, to] = [new URL(`node_modules/${file}`, import.meta.url), new URL(basename(file), folder)];
    if (!process.argv.includes("--check")) {
      mkdirSync(folder, { recursive: true });
      copyFileSync(from, to);
    } else if (!readFileSync(from).equals(readFileSync(to))) {
      console.error(`${to.pathname} differs from its package: run node tests/page/vendor.js`);
      process.exitCode = 1;
    }
  }
}
