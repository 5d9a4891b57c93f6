// The projects of a Compose guest: each service's state, ports and log, and the forms that change them.
import { useState } from "preact/hooks";
import { dismiss, ending, perform, startTask, watch } from "../actions.js";
import { messageOf, path } from "../api.js";
import { taskRevision, useResource } from "../hooks.js";
import { html } from "../html.js";
import { Action, Badge, Card, Problem, loaded } from "../parts/basics.js";
import { ProjectFields, projectOf } from "../parts/compose.js";
import { Dialog, Prompt } from "../parts/dialog.js";
import { LogText, withoutControls } from "../parts/log.js";
import { mayOperate } from "../store.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

const STATUS_REFRESH_MS = 3_000;
/** Each reading of a log starts Compose in the guest. */
const LOG_REFRESH_MS = 10_000;

/** @type {Record<string, Tone>} */
const TONES = {
  starting: "busy", running: "good", healthy: "good", unhealthy: "bad", restarting: "bad", waiting: "warn",
  failed: "bad",
};

/** @param {{ guest: Guest, mayUpdate: boolean }} props */
export function Projects({ guest, mayUpdate }) {
  /** @type {import("../hooks.js").Resource<Api<"ComposeStatus">>} */
  const status = useResource(path`/guests/${guest.name}/compose`, {
    revision: [taskRevision(), guest.epoch, guest.phase_id].join(),
    everyMs: STATUS_REFRESH_MS,
  });
  const [isAdding, setAdding] = useState(false);
  const mayChange = mayOperate(guest) && !!status.data?.ready;
  const tools = mayChange && html`<${Action} opensDialog onClick=${() => setAdding(true)}>Add project<//>`;
  const updateInit = () => perform("POST", path`/guests/${guest.name}/update`, { init_only: true });
  return html`<${Card} title="Projects" tools=${tools}>
    ${isAdding && html`<${Editor} guest=${guest.name} onClose=${() => setAdding(false)} />`}
    ${loaded(status, ({ ready, older_init, projects }) => html`
      ${older_init && html`<${Problem} tone="warn"
        text="Its init is too old to change a project or take it down without losing data." />`}
      ${older_init && mayUpdate && html`<div class="buttons">
        <${Action} onClick=${updateInit}>Update the init<//>
      </div>`}
      ${!ready && html`<p class="muted">Docker is starting.</p>`}
      ${ready && !projects.length && html`<p class="muted">It runs no project yet.</p>`}
      ${projects.map((it) =>
        html`<${Project} key=${it.name} guest=${guest.name} project=${it} mayChange=${mayChange} />`)}`)}
  <//>`;
}

/** @param {{ guest: string, project: Api<"ProjectStatus">, mayChange: boolean }} props */
function Project({ guest, project: { name, failure, services, omitted }, mayChange }) {
  const [isEditing, setEditing] = useState(false);
  const [logged, setLogged] = useState("");
  const route = path`/guests/${guest}/compose/${name}`;
  const takeDown = (/** @type {Fields} */ { volumes }) => perform("DELETE", route, { volumes: !!volumes });
  return html`<section class="project stack" aria-label="Project ${name}">
    <div class="buttons">
      <h3>${name}</h3>
      ${mayChange && html`
        <${Action} kind="small" opensDialog onClick=${() => setEditing(true)}>Edit<//>
        <${Action} kind="small" onClick=${() => perform("POST", `${route}/restart`, {})}>Restart<//>
        <${Prompt} label="Take down" title="Take ${name} down" verb="Show the plan" kind="small" onSubmit=${takeDown}>
          <p>Its services are stopped. Its images and data stay.</p>
          <label class="check"><input type="checkbox" name="volumes" /><span>Delete its data too</span></label>
        <//>`}
    </div>
    ${isEditing && html`<${SourceEditor} guest=${guest} name=${name} onClose=${() => setEditing(false)} />`}
    ${failure && html`<${Problem} text=${failure} />`}
    ${services.map((it) => html`<div class="buttons">
      <code>${it.name}</code>
      <${Badge} label=${it.state} tone=${TONES[it.state] ?? "idle"} />
      <span class="muted">${it.ports.join(", ")}</span>
      ${mayChange && html`<button type="button" class="small" aria-expanded=${logged === it.name}
        aria-label="Log of ${it.name}" onClick=${() => setLogged(logged === it.name ? "" : it.name)}>Log</button>`}
    </div>`)}
    ${omitted > 0 && html`<p class="muted">It has ${omitted} more.</p>`}
    ${logged && html`<${ServiceLog} key=${logged} route=${route} service=${logged} />`}
  </section>`;
}

/** @param {{ route: string, service: string }} props */
function ServiceLog({ route, service }) {
  /** @type {import("../hooks.js").Resource<Api<"ComposeLog">>} */
  const log = useResource(route + path`/logs?service=${service}`, { everyMs: LOG_REFRESH_MS });
  return loaded(log, ({ text }) => html`<${LogText} label="Output of ${service}" text=${withoutControls(text)} />`);
}

/** @param {{ guest: string, name: string, onClose: () => void }} props */
function SourceEditor({ guest, name, onClose }) {
  /** @type {import("../hooks.js").Resource<Api<"ComposeSource">>} */
  const source = useResource(path`/guests/${guest}/compose/${name}`);
  return loaded(source, (it) => html`<${Editor} guest=${guest} name=${name} source=${it} onClose=${onClose} />`);
}

/**
 * It stays open until the guest has taken the files, so that Compose's error can be corrected in it.
 * @param {{ guest: string, name?: string, source?: Api<"ComposeSource">, onClose: () => void }} props
 */
function Editor({ guest, name, source, onClose }) {
  const [isBusy, setBusy] = useState(false);
  const [problem, setProblem] = useState("");
  const submit = async (/** @type {Fields} */ fields) => {
    setBusy(true);
    setProblem("");
    try {
      const project = projectOf(fields, name && source ? { name, file: source.file } : undefined);
      const id = await startTask("POST", path`/guests/${guest}/compose`, { project, wait: "no" });
      // The tray asks before files are replaced, and this dialog shows the outcome.
      watch(id);
      const task = await ending(id);
      dismiss(id);
      if (task.state === "succeeded") onClose();
      else setProblem(task.error?.trouble ?? "It was cancelled.");
    } catch (error) {
      setProblem(messageOf(error));
    }
    setBusy(false);
  };
  return html`<${Dialog} title=${name ? `Project ${name}` : "New project"} verb=${isBusy ? "Starting…" : "Start"}
    disabled=${isBusy} onSubmit=${submit} onCancel=${onClose}>
    <${ProjectFields} name=${name} source=${source} />
    ${problem && html`<div role="alert"><${Problem} text=${problem} /></div>`}
  <//>`;
}
