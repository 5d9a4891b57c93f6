// The fields of a container, which several forms share, and the update of a guest or group.
import { useState } from "preact/hooks";
import { perform } from "../actions.js";
import { path } from "../api.js";
import { html } from "../html.js";
import { Action, Field, Input, valueOf } from "./basics.js";
import { Dialog } from "./dialog.js";
import { DropZone, useUpload } from "./upload.js";

/** @typedef {import("./dialog.js").Fields} Fields */

/**
 * The choice between an image in a registry and an uploaded archive.
 * @param {string} placeholder
 */
export function useContainerSource(placeholder) {
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const [typed, setTyped] = useState("");
  const upload = useUpload(file);
  const picker = html`
    ${!upload && html`<${Input} label="Image name" placeholder=${placeholder} spellcheck=${false} value=${typed}
      hint="As for docker pull. It must be published for arm64."
      onInput=${(/** @type {Event} */ event) => setTyped(valueOf(event))} />`}
    <${DropZone} upload=${upload} onFile=${setFile} invitation="Or drop an archive here, or choose a file"
      formats="An OCI archive, or the output of docker save" />`;
  const named = typed.trim() ? { container: typed.trim() } : undefined;
  const source = upload ? upload.image && { archive: upload.image.digest } : named;
  return { source, isPreparing: !!upload && !source && !upload.error, isRefused: !!upload?.error, picker };
}

/** @param {{ name: string, isGroup?: boolean, isCompose?: boolean }} props */
export function UpdateButton({ name, isGroup = false, isCompose = false }) {
  const [isOpen, setOpen] = useState(false);
  return html`<${Action} kind=${isGroup ? "small" : undefined} opensDialog onClick=${() => setOpen(true)}>Update<//>
    ${isOpen && html`<${UpdateDialog} name=${name} isGroup=${isGroup} isCompose=${isCompose}
      onClose=${() => setOpen(false)} />`}`;
}

/** @param {{ name: string, isGroup: boolean, isCompose: boolean, onClose: () => void }} props */
function UpdateDialog({ name, isGroup, isCompose, onClose }) {
  const { source, isPreparing, isRefused, picker } = useContainerSource("The newest image of its tag");
  const submit = (/** @type {Fields} */ { back, init }) => {
    onClose();
    const request = { ...source, back: !!back, ...(init && { init_only: true }) };
    perform("POST", isGroup ? path`/groups/${name}/update` : path`/guests/${name}/update`, request);
  };
  return html`<${Dialog} title="Update ${name}" verb="Show the plan" disabled=${isPreparing || isRefused}
    onSubmit=${submit} onCancel=${onClose}>
    <p>${isGroup
      ? "Its members are replaced one at a time, and lose all their files."
      : isCompose
        ? "All projects restart with their newest images, and go back to a snapshot if a healthy service then fails."
        : "It restarts with the new image, and goes back to a snapshot if that does not become healthy."}</p>
    ${!isCompose && picker}
    ${!isGroup && html`<label class="check">
      <input type="checkbox" name="init" />
      <span>Only its kernel and init<small>It keeps what it runs.</small></span>
    </label>`}
    <label class="check">
      <input type="checkbox" name="back" />
      <span>Undo the last update instead
        ${!isGroup && html`<small>Its data also returns to that moment.</small>`}
      </span>
    </label>
  <//>`;
}

/** @param {{ present?: Api<"ContainerSettings">, isCompose?: boolean }} props */
export function ContainerFields({ present, isCompose = !!present?.compose }) {
  const texts = present ? asFields(present) : {};
  /** @param {string} name @param {string} label @param {string} hint @param {object} [more] */
  const area = (name, label, hint, more) => html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<textarea name=${name} rows="2" spellcheck=${false} autocomplete="off"
      autocapitalize="off" defaultValue=${texts[name]} ...${own} ...${more} />`}
  <//>`;
  const validate = (/** @type {{ currentTarget: HTMLTextAreaElement }} */ { currentTarget: it }) => {
    const isValid = assignments(it.value).every((line) => /^[^\s=]+=/.test(line));
    it.setCustomValidity(isValid ? "" : "Write each line as NAME=value.");
  };
  return html`
    ${area("env", "Variables", "One NAME=value on each line. Quotes are part of the value.", { onInput: validate })}
    ${area("secrets", present ? "New or changed secrets" : "Secrets",
      "The same for passwords. Their values are never shown again.", { onInput: validate })}
    ${present?.secrets.map((name) => html`<label class="check" key=${name}>
      <input type="checkbox" name="unset ${name}" /><span>Remove the secret ${name}</span>
    </label>`)}
    ${area("shares", "Shares of a NAS",
      "One on each line, such as /films=nfs://nas/films or /photos=smb://anna@nas/photos. An SMB password is the " +
      "secret SHARE_PASSWORD.", { onInput: validate })}
    ${!isCompose && html`
      ${area("volumes", "Kept paths", "One on each line. An update keeps only these and the image's own volumes.")}
      <details>
        <summary>Command and user</summary>
        <div class="stack">
          ${area("command", "Command", "One argument on each line.", { placeholder: "As the image" })}
          <${Input} label="User" name="user" placeholder="As the image" defaultValue=${texts.user} />
        </div>
      </details>`}`;
}

/** @param {Fields} fields Those of ContainerFields, for a new guest. */
export function containerKeys({ env, secrets, shares, volumes, command, user }) {
  return {
    env: variables(env),
    secrets: variables(secrets),
    shares: variables(shares),
    volumes: lines(volumes).map((it) => it.trim()),
    command: command ? lines(command) : undefined,
    user,
  };
}

/**
 * Only what the user has changed, since the fields cannot show every value exactly.
 * @param {Fields} fields
 * @param {Api<"ContainerSettings">} present
 */
export function containerChange(fields, present) {
  const shown = asFields(present);
  const [before, after] = [containerKeys(shown), containerKeys(fields)];
  const dropped = [...Object.keys(before.env), ...present.secrets.filter((name) => fields[`unset ${name}`])];
  return {
    env: Object.fromEntries(Object.entries(after.env).filter(([name, value]) => before.env[name] !== value)),
    secrets: after.secrets,
    shares: after.shares,
    remove: Object.keys(before.shares).filter((it) => !Object.hasOwn(after.shares, it)),
    unset: dropped.filter((name) => !Object.hasOwn(after.env, name) && !Object.hasOwn(after.secrets, name)),
    volumes: fields.volumes === shown.volumes ? undefined : after.volumes,
    command: fields.command === shown.command ? undefined : after.command ?? [],
    user: fields.user === shown.user ? undefined : after.user ?? "",
  };
}

/**
 * A variable whose value has several lines is left out, and so stays as it is.
 * @param {Api<"ContainerSettings">} settings
 * @returns {Fields}
 */
function asFields({ env, shares = {}, volumes, command, user }) {
  const joined = (/** @type {string[]} */ all) => all.join("\n").trim() || undefined;
  return {
    env: joined(Object.entries(env).map((it) => it.join("=")).filter((it) => !/[\r\n]/.test(it))),
    shares: joined(Object.entries(shares).map((it) => it.join("="))),
    volumes: joined(volumes),
    command: joined(command ?? []),
    user: user || undefined,
  };
}

function lines(text = "") {
  return text.split(/\r?\n/).filter((line) => line.trim());
}

/** The lines of an environment file, without its comments. */
function assignments(text = "") {
  return lines(text).map((line) => line.trimStart()).filter((line) => !line.startsWith("#"));
}

function variables(text = "") {
  const pairs = assignments(text).map((line) => line.split("="));
  return Object.fromEntries(pairs.map(([name, ...value]) => [name, value.join("=")]));
}
