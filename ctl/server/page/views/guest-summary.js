// A guest's addresses, load and protection, and why it is where it is.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { addressesOf, isPaused, percent, size } from "../format.js";
import { useResource } from "../hooks.js";
import { html } from "../html.js";
import { Advised } from "../parts/advice.js";
import { Action, Badge, Card, Copyable, Facts, Input, Problem, Sentence, boardLink, loaded } from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { RecentEvents } from "../parts/events.js";
import { LoadCard } from "../parts/load.js";
import { mayOperate, state } from "../store.js";
import { ContainerSummary } from "./guest-container.js";

const MANAGERS = {
  file: "cluster.toml",
  api: "This page or the API",
  command: "A command",
  kubernetes: "Kubernetes",
  group: "A group",
  trial: "A trial restore",
  unknown: "–",
};

const WHY_REFRESH_MS = 15_000;

/** @type {Record<Api<"FailoverOutcome">, string>} */
const FATES = {
  resumes: "It keeps running on its standby, with its memory and connections.",
  resumes_earlier: "It resumes on its standby, as it was some seconds before.",
  reboots: "It reboots on another board, and loses its memory.",
  waits: "It stays down until that board is back.",
  unknown: "",
};

/** @param {{ guest: Guest }} props */
export function GuestSummary({ guest }) {
  return html`<div class="columns">
    <div class="stack">
      ${guest.container && html`<${ContainerSummary} guest=${guest} />`}
      <${LoadCard} title="CPU, in percent of one core" address=${path`/guests/${guest.name}/load`} showsWaiting />
      <${Why} guest=${guest} />
      <${RecentEvents} filter=${{ guest: guest.name }} />
    </div>
    <div class="stack">
      <${Addresses} guest=${guest} />
      <${Protection} guest=${guest} />
      <${Card} title="Details">
        <${Facts} rows=${[
          ["CPU used", percent(guest.cpu_used_percent)],
          ["Waits for a core", percent(guest.cpu_waited_percent)],
          ["CPU cap", guest.cpu_cap ? percent(guest.cpu_cap) : "None"],
          ["Priority", guest.priority],
          ["Failover delay", guest.policy.failover_delay_ms ? `${guest.policy.failover_delay_ms / 1_000} s` : "None"],
          ["Health check", guest.policy.check ?? "None"],
          ["Recent failures", guest.failures],
          ["Managed by", guest.group ? `Group ${guest.group}` : MANAGERS[guest.manager]],
        ]} />
        ${mayOperate(guest) && html`<div class="buttons"><${ChangePolicy} guest=${guest} /></div>`}
      <//>
    </div>
  </div>`;
}

/** @param {{ guest: Guest }} props */
function ChangePolicy({ guest }) {
  const submit = (/** @type {import("../parts/dialog.js").Fields} */ { delay, check }) => {
    const policy = { failover_delay_ms: Math.round(Number(delay ?? 0) * 1_000), check: check ?? "none" };
    return perform("POST", path`/guests/${guest.name}/policy`, { policy });
  };
  const subject = guest.group ? `group ${guest.group}` : guest.name;
  return html`<${Prompt} label="Edit delay and check" title="Delay and check of ${subject}" verb="Change"
    onSubmit=${submit}>
    <${Input} label="Failover delay in seconds" name="delay" type="number" min="0" max="600" step="any"
      defaultValue=${(guest.policy.failover_delay_ms ?? 0) / 1_000} />
    <${Input} label="Health check" name="check" placeholder="None" defaultValue=${guest.policy.check ?? ""}
      hint="Such as tcp:22, http:8080/health or ${guest.container ? "container" : "agent"}." />
  <//>`;
}

/** @param {{ guest: Guest }} props */
function Addresses({ guest }) {
  const addresses = addressesOf(guest);
  return html`<${Card} title="Addresses">
    ${addresses.length === 0 && html`<p class="muted">None is known. An address shows here once the guest uses it.</p>`}
    ${addresses.map(({ address, claimed }) => html`<p class="row" key=${address}>
      <${Copyable} text=${address} />${claimed && html`<small>according to its agent</small>`}
    </p>`)}
    ${addresses.length > 0 && state.overview?.lab && !guest.container && html`<p class="muted">
      A lab's network is private. Log in with <code>hearth guest ssh ${guest.name}</code>.
    </p>`}
  <//>`;
}

/** @param {{ guest: Guest }} props */
function Protection({ guest }) {
  const { kind, ready, backup, lacks, checkpoints, first_copy_left_bytes } = guest.protection;
  const fate = state.overview?.losses.flatMap((it) => it.guests).find((it) => it.guest === guest.name);
  const set = (/** @type {string} */ wanted) => () => {
    const request = { kind: wanted, ...(guest.board ? {} : { wait: "no" }) };
    return perform("PUT", path`/guests/${guest.name}/protection`, request);
  };
  /** @type {import("../format.js").Condition} */
  const condition =
    kind === "none"
      ? { label: "Off", tone: "idle" }
      : { label: ready ? "Ready" : "Not ready", tone: ready ? "good" : "warn" };
  return html`<${Card} title="Protection" tools=${html`<${Badge} ...${condition} />`}>
    ${fate && html`<p><strong>If ${guest.board} is lost:</strong> ${FATES[fate.outcome]}</p>`}
    ${lacks && html`<${Problem} tone="warn" text=${lacks} />`}
    ${backup && html`<${Facts} rows=${[
      ["Standby", boardLink(backup)],
      !!first_copy_left_bytes && ["Left to copy", size(first_copy_left_bytes)],
      checkpoints && ["Standby's lag", `${Math.round(checkpoints.lag_ms)} ms`],
      checkpoints && ["Output delay", `${checkpoints.delay_ms.toFixed(1)} ms`],
    ]} />`}
    ${mayOperate(guest) && html`<div class="buttons">
      ${kind === "none"
        ? html`<${Action} icon="shield" onClick=${set("memory")}>Protect its memory<//>`
        : html`<${Action} onClick=${set("none")}>Turn protection off<//>`}
    </div>`}
    ${mayOperate(guest) && guest.manager === "file" && html`<small>
      Set <code>protect</code> in cluster.toml too, or the next <code>hearth apply</code> undoes a change.
    </small>`}
  <//>`;
}

/** @param {{ guest: Guest }} props */
function Why({ guest }) {
  /** @type {import("../hooks.js").Resource<Api<"GuestExplanation">>} */
  const why = useResource(path`/guests/${guest.name}/why`, {
    revision: [guest.epoch, guest.phase_id, guest.wanted, guest.trouble_id, guest.symptom, guest.protection.ready]
      .join(),
    everyMs: WHY_REFRESH_MS,
  });
  return html`<${Card} title=${guest.board && !isPaused(guest) ? "Why it is here" : "Why it does not run"}>
    ${loaded(why, ({ summary, notes, advice, boards }) => html`
      <p><${Advised} text=${summary} advice=${advice} /></p>
      ${notes.length > 0 &&
        html`<ul class="steps">${notes.map((it) => html`<li><${Advised} text=${it} advice=${advice} /></li>`)}</ul>`}
      <ul class="verdicts">
        ${boards.map((it) => html`<li class=${it.fits ? "good" : "idle"}>
          <span class="dot" /><span>${boardLink(it.board)} <${Sentence} text=${it.why} /></span>
        </li>`)}
      </ul>`)}
  <//>`;
}
