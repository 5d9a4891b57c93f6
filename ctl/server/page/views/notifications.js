// Whom the server tells of trouble, what it has reported, and whether that has arrived.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { count, time } from "../format.js";
import { taskRevision, useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Action, Badge, Card, Empty, Heading, Problem, Sentence, Table, loaded } from "../parts/basics.js";
import { Icon } from "../parts/icons.js";
import { hasDuties, isAdmin, state } from "../store.js";

const REFRESH_MS = 5_000;

/** @type {Record<Api<"DeliveryState">, import("../format.js").Condition>} */
const STATES = {
  waiting: { label: "Waiting", tone: "warn" },
  delivered: { label: "Delivered", tone: "good" },
  dropped: { label: "Dropped", tone: "bad" },
};

export function NotificationsView() {
  useTitle("Notifications");
  /** @type {import("../hooks.js").Resource<Api<"NotificationList">>} */
  const list = useResource("/notifications", { revision: JSON.stringify(state.overview?.notify), everyMs: REFRESH_MS });
  return html`
    <${Heading} title="Notifications" back=${["#/events", "Events"]} subtitle="What this server has reported">
      ${isAdmin() && html`<a class="button primary" href="#/notifications/setup"><${Icon} name="plus" />Add target</a>`}
    <//>
    ${state.overview && !hasDuties() && html`<${Problem} tone="warn"
      text=${"`hearth web` sends no notifications. The targets get them only while `hearth serve` runs."} />`}
    ${loaded(list, ({ targets, deliveries }) => html`
      <${Targets} running=${targets} />
      ${deliveries.length > 0 && html`<${Card} title="Messages">
        <ol class="tasks">${deliveries.map(deliveryRow)}</ol>
      <//>`}`)}`;
}

/** Warns of each target that fails. */
export function FailingTargets() {
  const failing = (state.overview?.notify ?? []).filter((it) => it.trouble);
  return failing.map(({ name, kind, waiting, trouble }) => {
    const what = kind === "heartbeat" ? "Heartbeats" : count(waiting, "notification");
    return html`<${Problem} key=${name} tone="warn" text="${what} cannot be delivered to ${name}: ${trouble}" />`;
  });
}

/** @param {{ running: Api<"TargetStatus">[] }} props An admin also sees the targets that this server leaves idle. */
function Targets({ running }) {
  /** @type {import("../hooks.js").Resource<Api<"Settings">>} */
  const settings = useResource(isAdmin() ? "/settings" : null, {
    revision: `${taskRevision()} ${running.map((it) => it.name + it.kind)}`,
  });
  const table = (/** @type {{ name: string, kind: string }[]} */ targets) => targets.length === 0
    ? html`<${Empty} icon="alert" title="This server tells nobody of trouble">
      <p>An admin can add a target, such as a phone.</p>
    <//>`
    : html`<${Table} label="Targets" columns=${["Name", "Kind", "State", ""]}>
      ${targets.map(({ name, kind }) => targetRow(name, kind, running.find((it) => it.name === name)))}
    <//>`;
  return html`<${Card} title="Targets">
    ${isAdmin() ? loaded(settings, (it) => table(it.notifications)) : table(running)}
  <//>`;
}

/**
 * @param {string} name
 * @param {string} kind
 * @param {Api<"TargetStatus">} [status]
 */
function targetRow(name, kind, status) {
  const { waiting, trouble } = status ?? {};
  const label = [trouble ? "Failing" : "No failure", waiting && `${waiting} waiting`].filter(Boolean).join(", ");
  const condition = status ? { label, tone: trouble ? "bad" : "good" } : { label: "Not in use", tone: "idle" };
  const address = path`/settings/notifications/${name}`;
  return html`<tr key=${name}>
    <th scope="row">${name}</th>
    <td>${kind}</td>
    <td class="prose"><${Badge} ...${condition} /> <${Sentence} text=${trouble ?? ""} /></td>
    <td>${isAdmin() && html`<div class="buttons">
      <${Action} kind="small" label="Test ${name}" onClick=${() => perform("POST", `${address}/test`)}>Test<//>
      <a class="button small" aria-label="Change ${name}" href=${path`#/notifications/setup/${name}`}>Change</a>
      <${Action} kind="small risky" label="Remove ${name}" onClick=${() => perform("DELETE", address)}>Remove<//>
    </div>`}</td>
  </tr>`;
}

/** @param {Api<"Delivery">} delivery */
function deliveryRow({ id, target, state: outcome, attempts, trouble, notification }) {
  const { title, text, unix_ms } = notification;
  return html`<li key=${id}>
    <header>
      <div><strong>${title}</strong><small>To ${target} · ${time(unix_ms)} · ${count(attempts, "attempt")}</small></div>
      <${Badge} ...${STATES[outcome]} />
    </header>
    ${trouble && html`<${Problem} tone="warn" text=${trouble} />`}
    <details>
      <summary>Text</summary>
      ${text.split("\n").filter(Boolean).map((line) => html`<p class="muted"><${Sentence} text=${line} /></p>`)}
    </details>
  </li>`;
}
