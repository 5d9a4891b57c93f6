// Makes a guest from a disk image, a template, a container image or a Compose file.
import { useEffect, useRef, useState } from "preact/hooks";
import { decide, ending, isFinished, startTask, watch } from "../actions.js";
import { messageOf, path } from "../api.js";
import { MIB, isDisk, size } from "../format.js";
import { useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import {
  Card, Field, Heading, Input, NAME_INPUT, Problem, Select, Sentence, submitted, valueOf,
} from "../parts/basics.js";
import { BootCheck, useBootCheck } from "../parts/boot-check.js";
import { ProjectFields, projectOf } from "../parts/compose.js";
import { ContainerFields, containerKeys, useContainerSource } from "../parts/container.js";
import { TaskBadge, TaskOutcome } from "../parts/tasks.js";
import { DropZone, useUpload } from "../parts/upload.js";
import { isAdmin, isCurrent, state } from "../store.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */
/** @typedef {{ image?: string, iso?: string, template?: string, container?: string, archive?: string }} Source */

const NO_DISKS =
  'No board has a disk, and a guest from an image needs one. In a lab, set `disk_size = "32G"` under [lab].';
const KEY_HINT =
  "The text of ~/.ssh/id_ed25519.pub. A cloud image has no other way in. One that you have set up before needs none.";
const MEMORY_STEP_MIB = 128;
/** What a board needs beside a guest's memory for its firmware, rounded up. */
const OVERHEAD_MIB = 16;
const SSH_KEY = "hearth.ssh-key";
/** The name of a container image's template, which no firmware can boot. */
const CONTAINER_TEMPLATE = /^oci-[0-9a-f]{32}$/;

/** How the forms for the kinds of guest differ. `tab` is the new guest's tab that opens. */
const KINDS = [
  {
    id: "", label: "Disk image", route: "/guests", tab: "console", useSource, details: Login, keys: loginKeys,
    noSource: "Choose what the guest boots: drop an image, or pick a template.",
    memoryMib: 1_024, diskGib: "As the image", check: "None",
  },
  {
    id: "container", label: "Container image", route: "/container-guests", tab: "logs",
    useSource: () => useContainerSource("postgres:17"), details: Container, keys: containerKeys,
    noSource: "Choose what the guest runs: name an image, or drop an archive.",
    memoryMib: 256, diskGib: "4", check: "As the image",
  },
  {
    id: "compose", label: "Compose file", route: "/container-guests", tab: "", useSource: useProject,
    details: EngineSettings, noSource: "",
    keys: (/** @type {Fields} */ fields) => ({ ...containerKeys(fields), compose: [projectOf(fields)] }),
    memoryMib: 1_024, diskGib: "16", check: "Docker answers",
  },
];
/** @typedef {typeof KINDS[number]} Kind */

/** @param {{ status: ClusterStatus, kind?: string }} props */
export function NewGuestView({ status, kind }) {
  useTitle("New guest");
  const shown = KINDS.find((it) => it.id === kind) ?? KINDS[0];
  return html`
    <${Heading} title="New guest" back=${["#/guests", "Guests"]} />
    <nav class="tabs narrow" aria-label="Kind of image">
      ${KINDS.map((it) =>
        html`<a href="#/new/${it.id}" aria-current=${it === shown ? "page" : undefined}>${it.label}</a>`)}
    </nav>
    <${Form} key=${shown.id} status=${status} kind=${shown} />`;
}

/** @param {{ status: ClusterStatus, kind: Kind }} props */
function Form({ status, kind }) {
  const { source, isPreparing, isRefused, picker } = kind.useSource();
  // The form's fields, from its submission until the image is uploaded and checked.
  const [pending, setPending] = useState(/** @type {Fields | null} */ (null));
  const [problem, setProblem] = useState("");
  const { task, create } = useCreation(kind, setProblem);
  // A complaint about the previous image, or the lack of one, no longer applies.
  useEffect(() => setProblem(""), [isPreparing]);
  useEffect(() => {
    if (!pending || isPreparing) return;
    if (source) create({ ...request(pending, source), ...kind.keys(pending) }).finally(() => setPending(null));
    else setPending(null);
  }, [pending, isPreparing]);
  const submit = (/** @type {SubmitEvent} */ event) => {
    const fields = submitted(event);
    setProblem(source || isPreparing ? "" : kind.noSource);
    setPending(fields);
  };
  const isBusy = !!pending || (!!task && !isFinished(task));
  const hasDisks = status.boards.some((board) => board.storage);
  return html`
    ${!hasDisks && html`<${Problem} tone="warn" text=${NO_DISKS} />`}
    <form class="stack narrow" onSubmit=${submit}>
      <${Card} title=${kind.id === "compose" ? "Project" : "Image"}>${picker}<//>
      <fieldset class="stack" disabled=${isBusy || isRefused}>
        <${Machine} status=${status} kind=${kind} />
        <${kind.details} />
      </fieldset>
      ${problem && html`<div role="alert"><${Problem} text=${problem} /></div>`}
      ${task && html`<${Creation} task=${task} />`}
      <div class="buttons">
        <button class="primary" disabled=${isBusy || isRefused || !isCurrent()}>
          ${pending && isPreparing ? "Waiting for the image…" : "Create guest"}
        </button>
      </div>
    </form>`;
}

/** The choice among a new upload, an earlier one and a template. */
function useSource() {
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const [choice, setChoice] = useState("");
  const upload = useUpload(file);
  /** @type {import("../hooks.js").Resource<Api<"TemplateList">>} */
  const templates = useResource("/templates");
  /** @type {import("../hooks.js").Resource<Api<"ImageList">>} */
  const images = useResource("/images", { revision: upload?.image?.digest });
  /** @type {[Source, string][]} */
  const known = [
    ...(templates.data?.images ?? []).filter((it) => !CONTAINER_TEMPLATE.test(it.name)).map((it) =>
      /** @type {[Source, string]} */ ([{ template: it.name }, `Template ${it.name} (${size(it.bytes)})`])),
    ...(images.data?.images ?? []).filter((it) => isDisk(it.name)).map((it) =>
      /** @type {[Source, string]} */ ([{ image: it.digest }, `${it.name} (${size(it.bytes)})`])),
  ];
  const options = [["", "None"], ...known.map(([source, text]) => [JSON.stringify(source), text])];
  /** @type {Source | undefined} */
  const chosen = upload ? upload.image && { image: upload.image.digest } : choice ? JSON.parse(choice) : undefined;
  const check = useBootCheck(chosen?.image);
  const picker = html`
    <${DropZone} upload=${upload} onFile=${setFile} />
    ${!upload && known.length > 0 && html`<${Select} label="Or a template or an earlier upload" options=${options}
      value=${choice} onChange=${(/** @type {Event} */ event) => setChoice(valueOf(event))} />`}
    ${check && html`<${BootCheck} check=${check} />`}`;
  const isRefused = !!(upload?.error ?? check?.refusal);
  /** @type {Source | undefined} */
  const source = check ? check.result && { [check.result.is_iso ? "iso" : "image"]: check.digest } : chosen;
  return { source, isPreparing: !!(upload ?? check) && !source && !isRefused, isRefused, picker };
}

/**
 * Runs the task, and goes to the guest when it has succeeded. After leaving the view, the tray shows it.
 * @param {Kind} kind
 * @param {(text: string) => void} onRefusal
 */
function useCreation(kind, onRefusal) {
  const [id, setId] = useState(0);
  const isShown = useRef(true);
  useEffect(() => () => void (isShown.current = false), []);
  useEffect(() => () => {
    const task = state.tasks.get(id);
    if (task && !isFinished(task)) watch(id);
  }, [id]);
  const create = async (/** @type {ReturnType<typeof request>} */ body) => {
    try {
      const started = await startTask("POST", kind.route, body);
      setId(started);
      const { state: outcome } = await ending(started);
      if (outcome === "succeeded" && isShown.current) location.hash = path`#/guests/${body.name ?? ""}/${kind.tab}`;
    } catch (error) {
      onRefusal(messageOf(error));
    }
  };
  return { task: state.tasks.get(id), create };
}

/**
 * @param {Fields} fields
 * @param {Source} source
 */
function request(fields, source) {
  const number = (/** @type {string | undefined} */ text, factor = 1) =>
    (text ? Math.ceil(Number(text) * factor) : undefined);
  return {
    ...source,
    name: fields.name,
    memory_mib: number(fields.memory),
    size_mib: number(fields.disk, 1_024),
    vcpus: number(fields.vcpus),
    protect: fields.protect && "memory",
    address: fields.address,
    policy: { failover_delay_ms: number(fields.delay, 1_000), check: fields.check },
    save: !!fields.save,
  };
}

/** @param {Fields} fields */
function loginKeys(fields) {
  const keys = (fields.key ?? "").split("\n").filter((line) => line.trim());
  // A private key that was pasted by mistake must neither be stored nor leave this browser.
  if (/PRIVATE KEY|PuTTY-User-Key/.test(fields.key ?? "")) keys.splice(0, keys.length, "PRIVATE KEY-");
  else localStorage.setItem(SSH_KEY, fields.key ?? "");
  return { user: keys.length ? fields.user : undefined, ssh_keys: keys };
}

/** @param {{ status: ClusterStatus, kind: Kind }} props */
function Machine({ status, kind }) {
  const usable = status.boards.filter((it) => it.state === "in" && !it.drained);
  const roomMib = Math.max(0, ...usable.map((it) => it.memory_free_mib - OVERHEAD_MIB));
  const [suggested] = useState(
    Math.min(kind.memoryMib, Math.max(MEMORY_STEP_MIB, roomMib - (roomMib % MEMORY_STEP_MIB))));
  /** @param {string} name @param {string} label @param {string} hint */
  const checkbox = (name, label, hint) => html`<label class="check">
    <input type="checkbox" name=${name} /><span>${label}<small>${hint}</small></span>
  </label>`;
  return html`<${Card} title="Machine">
    <${Input} label="Name" name="name" placeholder="nas"
      hint="Lower-case letters, digits and hyphens." ...${NAME_INPUT} />
    <div class="pair">
      <${Input} label="Memory in MiB" name="memory" type="number" min="1" required defaultValue=${suggested}
        hint="Up to ${size(roomMib * MIB)} fit." />
      <${Input} label="Disk in GiB" name="disk" type="number" min="0" step="any" placeholder=${kind.diskGib}
        hint="It takes only what is written." />
      <${Input} label="vCPUs" name="vcpus" type="number" min="1" max="8" required defaultValue="1" />
    </div>
    ${checkbox("protect", "Keep running when its board fails",
      "A standby on another board takes as much memory again. Otherwise the guest reboots there.")}
    <details>
      <summary>More options</summary>
      <div class="stack">
        <${Input} label="Fixed address" name="address" placeholder="By DHCP" hint="Such as 192.168.1.20/24." />
        <${Input} label="Failover delay in seconds" name="delay" type="number" min="0" max="600" placeholder="10"
          hint="If its board drops out and returns within this time, the guest resumes there without a reboot." />
        <${Input} label="Health check" name="check" placeholder=${kind.check}
          hint="Such as tcp:22, http:8080/health or agent. The guest is restarted when this keeps failing." />
        ${isAdmin() && checkbox("save", "Add it to cluster.toml", "Otherwise hearth apply leaves it alone.")}
      </div>
    </details>
  <//>`;
}

function Container() {
  return html`<${Card} title="Container"><${ContainerFields} /><//>`;
}

function useProject() {
  return { source: {}, isPreparing: false, isRefused: false, picker: html`<${ProjectFields} />` };
}

function EngineSettings() {
  return html`<${Card} title="For all of its projects"><${ContainerFields} isCompose /><//>`;
}

function Login() {
  const [key] = useState(localStorage.getItem(SSH_KEY) ?? "");
  return html`<${Card} title="Login">
    <${Field} label="Public ssh key" hint=${KEY_HINT}>
      ${(/** @type {object} */ own) => html`<textarea name="key" rows="3" spellcheck=${false}
        placeholder="ssh-ed25519 AAAA…"
        defaultValue=${key} ...${own} />`}
    <//>
    <${Input} label="User" name="user" placeholder="hearth" />
  <//>`;
}

/** @param {{ task: Task }} props */
function Creation({ task }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => void element.current?.scrollIntoView({ block: "nearest" }), [task.state]);
  const cancel = html`<button type="button" class="small" onClick=${() => decide(task.id, "cancel")}>Cancel</button>`;
  return html`<div ref=${element}>
    <${Card} title=${task.title}
      tools=${html`<span role="status"><${TaskBadge} task=${task} /></span>${!isFinished(task) && cancel}`}>
      ${task.messages.map((text) => html`<p class="muted"><${Sentence} text=${text} /></p>`)}
      <${TaskOutcome} task=${task} />
    <//>
  </div>`;
}
