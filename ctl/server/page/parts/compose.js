// The fields of a Compose project, which the forms for a new guest and for a project share.
import { html } from "../html.js";
import { Field, Input } from "./basics.js";

/** @typedef {import("./dialog.js").Fields} Fields */

/** @param {{ name?: string, source?: Api<"ComposeSource"> }} props With both for a project that exists. */
export function ProjectFields({ name, source }) {
  /** @param {string} label @param {string} hint @param {object} more */
  const area = (label, hint, more) => html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<textarea spellcheck=${false} autocomplete="off" autocapitalize="off"
      wrap="off" ...${own} ...${more} />`}
  <//>`;
  const variablesHint = source?.variables.length
    ? `Leave this empty to keep ${source.variables.join(", ")}. Anything else replaces the whole file.`
    : "If the app has one. Its values are never shown again.";
  return html`
    ${!name && html`<${Input} label="Project name" name="project" placeholder="paperless" required maxlength="40"
      pattern="[a-z0-9][a-z0-9_\\-]*" autocapitalize="off" hint="Lower-case letters, digits, - and _." />`}
    ${area("Compose file", "As the app publishes it. To send files that it mounts, use hearth compose.",
      { name: "text", rows: 14, required: true, defaultValue: source?.text })}
    ${area(".env", variablesHint, { name: "variables", rows: 4 })}`;
}

/**
 * @param {Fields} fields Those of ProjectFields.
 * @param {{ name: string, file: string }} [present] The project that they change. Its other files stay.
 */
export function projectOf({ project, text, variables }, present) {
  const files = { [present?.file ?? "compose.yaml"]: `${text}\n`, ...(variables && { ".env": `${variables}\n` }) };
  return { name: present?.name ?? project, files, partial: !!present };
}
