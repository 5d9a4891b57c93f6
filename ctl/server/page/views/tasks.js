// The tasks that run or have run.
import { decide, isFinished, watch } from "../actions.js";
import { time } from "../format.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Empty, Heading, Sentence } from "../parts/basics.js";
import { Plan, TaskBadge, TaskOutcome } from "../parts/tasks.js";
import { isAdmin, state } from "../store.js";

export function TasksView() {
  useTitle("Tasks");
  const tasks = [...state.tasks.values()].sort((a, b) => b.id - a.id);
  return html`
    <${Heading} title="Tasks"
      subtitle=${isAdmin() ? "Changes made here or by the API" : "Changes made with your token"} />
    <section class="card">
      ${tasks.length === 0
        ? html`<${Empty} icon="task" title="No tasks yet">
          <p>Every change shows here, with its plan and its progress.</p>
        <//>`
        : html`<ol class="tasks">${tasks.map((task) => html`<${Row} key=${task.id} task=${task} />`)}</ol>`}
    </section>`;
}

/** @param {{ task: Task }} props */
function Row({ task }) {
  const { id, title, by, plan, messages } = task;
  return html`<li>
    <header>
      <div><strong>${title}</strong><small>Task ${id} · ${by} · ${time(task.started_unix_ms)}</small></div>
      <${TaskBadge} task=${task} />
      ${task.state === "awaiting_confirmation" && html`<button type="button" class="small primary"
        aria-label="Review: ${title}" onClick=${() => watch(id)}>Review</button>`}
      ${!isFinished(task) && html`<button type="button" class="small" aria-label="Cancel: ${title}"
        onClick=${() => decide(id, "cancel")}>Cancel</button>`}
    </header>
    <${TaskOutcome} task=${task} />
    ${(plan || messages.length > 0) && html`<details>
      <summary>Plan and messages</summary>
      ${plan && html`<${Plan} plan=${plan} />`}
      ${messages.map((text) => html`<p class="muted"><${Sentence} text=${text} /></p>`)}
    </details>`}
  </li>`;
}
