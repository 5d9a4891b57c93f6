// A task's progress and outcome, the tray of this tab's tasks, and the dialog that confirms a plan.
import { decide, dismiss, isFinished } from "../actions.js";
import { count, size, words } from "../format.js";
import { html } from "../html.js";
import { state, update } from "../store.js";
import { Badge, Problem, Progress, Sentence } from "./basics.js";
import { Dialog } from "./dialog.js";
import { Icon } from "./icons.js";

/** More would cover the view. The earlier ones come back as these go. */
const MAX_TOASTS = 2;

/** @type {Record<Task["state"], import("../format.js").Condition>} */
const CONDITIONS = {
  running: { label: "Running", tone: "busy" },
  awaiting_confirmation: { label: "Needs confirmation", tone: "warn" },
  succeeded: { label: "Done", tone: "good" },
  incomplete: { label: "Incomplete", tone: "warn" },
  failed: { label: "Failed", tone: "bad" },
  cancelled: { label: "Cancelled", tone: "idle" },
  interrupted: { label: "Interrupted", tone: "warn" },
};

/** @param {{ task: Task }} props */
export function TaskBadge({ task }) {
  return html`<${Badge} ...${CONDITIONS[task.state]} />`;
}

/**
 * What a task is doing, or how it has ended.
 * @param {{ task: Task }} props
 */
export function TaskOutcome({ task }) {
  if (task.state === "running") {
    const { text = task.messages.at(-1) ?? "Working…", percent, bytes } = task.activity ?? {};
    return html`
      <p class="muted"><${Sentence} text=${bytes ? `${text}: ${size(bytes)}` : text} /></p>
      <${Progress} label=${task.title} percent=${percent} />`;
  }
  if (task.state === "interrupted") {
    return html`<p class="muted">The server ended while it ran. What the cluster had accepted stays in effect.</p>`;
  }
  if (task.state === "failed" && task.error) return html`<${Problem} text=${task.error.trouble} />`;
  const result = /** @type {Partial<Api<"Done">> | null} */ (task.result);
  const lines = [task.error?.trouble, result?.done, ...(result?.waits_for ?? []), ...backupLines(task)];
  return lines.map((line) => line && html`<p class="muted lines"><${Sentence} text=${line} /></p>`);
}

/**
 * What the answers about backups say, which have no sentence of their own.
 * @param {Task} task
 * @returns {string[]}
 */
function backupLines({ operation, result }) {
  if (!result) return [];
  if (operation === "try_restore") {
    const tried = /** @type {Api<"Tried">} */ (result);
    return [`${words(tried.result)}: ${tried.reason}`];
  }
  if (operation === "back_up_guest") {
    const { failed } = /** @type {Api<"BackedUp">} */ (result);
    return Object.entries(failed).map(([what, error]) => `The backup of ${what} has failed: ${error.trouble}`);
  }
  if (operation === "prune_backups" || operation === "forget_backups") {
    const { removed, kept } = /** @type {Api<"Pruned">} */ (result);
    return [`Removed ${count(removed.length, "backup")}, and kept ${kept}.`];
  }
  if (operation === "restore_backup_as") {
    const { guests } = /** @type {{ guests: Api<"RestoredGuest">[] }} */ (result);
    const stopped = guests.filter((it) => !it.running && !it.pending);
    return stopped.map((it) => `${it.guest} is stopped. To start it, open it and press Start.`);
  }
  if (operation === "restore_backup") {
    const { guests } = /** @type {{ guests: Api<"RestoredGuest">[] }} */ (result);
    return guests.flatMap((it) => it.kept).map((it) => `Its former state is kept as ${it}.`);
  }
  return [];
}

/** @param {{ plan: Api<"Preview"> }} props */
export function Plan({ plan }) {
  const items = (/** @type {string[]} */ lines) => lines.map((it) => html`<li><${Sentence} text=${it} /></li>`);
  return html`
    <ul class="steps">${items(plan.steps)}</ul>
    ${plan.destroys.length > 0 && html`<div class="losses bad">
      <strong><${Icon} name="alert" />What is lost or replaced</strong>
      <ul>${items(plan.destroys)}</ul>
    </div>`}`;
}

/** @param {{ label: string, onClick: () => void }} props */
function CloseButton({ label, onClick }) {
  return html`<button type="button" class="plain" aria-label=${label}
    onClick=${onClick}><${Icon} name="close" /></button>`;
}

/** @param {{ hidesTasks: boolean }} props The view of tasks would show them twice. */
export function Tray({ hidesTasks }) {
  const tasks = state.watched.flatMap((id) => state.tasks.get(id) ?? []);
  const pending = tasks.find((task) => task.state === "awaiting_confirmation");
  const toast = (/** @type {Task} */ task) => html`<div class="toast" key=${task.id}>
    <header>
      <strong>${task.title}</strong>
      <${TaskBadge} task=${task} />
      <${CloseButton} label="Hide: ${task.title}" onClick=${() => dismiss(task.id)} />
    </header>
    <div aria-live=${isFinished(task) ? "polite" : "off"}><${TaskOutcome} task=${task} /></div>
    ${!isFinished(task) && html`<button type="button" class="small" onClick=${() => decide(task.id, "cancel")}>
      Cancel
    </button>`}
  </div>`;
  const withdraw = (/** @type {number} */ id) => {
    dismiss(id);
    decide(id, "cancel");
  };
  return html`
    <div class="tray" role="region" aria-label="Progress" aria-live="polite">
      ${state.refusal && html`<div class="toast">
        <header><strong>Not done</strong><${CloseButton} label="Hide"
          onClick=${() => update({ refusal: "" })} /></header>
        <${Problem} text=${state.refusal} />
      </div>`}
      ${!hidesTasks && tasks.filter((task) => task.state !== "awaiting_confirmation").slice(-MAX_TOASTS).map(toast)}
    </div>
    ${pending?.plan && html`<${Dialog} key=${pending.id} title="${pending.title}?" verb="Confirm"
      kind=${pending.plan.destroys.length ? "danger" : "primary"}
      onSubmit=${() => decide(pending.id, "confirm")} onCancel=${() => withdraw(pending.id)}>
      <${Plan} plan=${pending.plan} />
    <//>`}`;
}
