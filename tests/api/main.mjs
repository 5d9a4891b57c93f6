// main.mjs EXCEPTIONS RELEASED CURRENT names|signatures
//
// Compares two revisions, each of which has a folder of JSON files for each target.

import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";

import { compare } from "./compare.mjs";
import { complaints, parseExceptions } from "./exceptions.mjs";
import { Library } from "./library.mjs";

const [file, released, current, depth] = process.argv.slice(2);
const exceptions = parseExceptions(readFileSync(file, "utf8"));
const breaks = readdirSync(released).flatMap((target) => [
  ...compare(new Library(join(released, target)), new Library(join(current, target))),
]);
const relevant = breaks.filter(([name]) => depth === "signatures" || /^removed [^<]/.test(name));
const found = complaints(new Map(relevant), exceptions);
if (found.length > 0) {
  console.log(`${found.join("\n")}\nKeep the released names and signatures, or correct ${file}.`);
  process.exitCode = 1;
} else {
  console.log(`Nothing is broken beyond the ${exceptions.length} exceptions in ${file}.`);
}
