// What the server has reported, and whether it has arrived.
import { count, time } from "../format.js";
import { useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Badge, Card, Empty, Heading, Problem, Sentence, Table, loaded } from "../parts/basics.js";
import { state } from "../store.js";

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
    <${Heading} title="Notifications" back=${["#/events", "Events"]} subtitle="What this server has reported" />
    ${loaded(list, ({ targets, deliveries }) => html`
      <${Card} title="Targets">
        ${targets.length === 0
          ? html`<${Empty} icon="alert" title="This server tells nobody of trouble">
            <p><${Sentence} text=${"That takes a `[[notify]]` in the configuration, and `hearth serve`."} /></p>
          <//>`
          : html`<${Table} label="Targets" columns=${["Name", "Kind", "State"]}>${targets.map(targetRow)}<//>`}
      <//>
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

/** @param {Api<"TargetStatus">} target */
function targetRow({ name, kind, waiting, trouble }) {
  const label = [trouble ? "Failing" : "No failure", waiting && `${waiting} waiting`].filter(Boolean).join(", ");
  return html`<tr key=${name}>
    <th scope="row">${name}</th>
    <td>${kind}</td>
    <td><${Badge} label=${label} tone=${trouble ? "bad" : "good"} /> <${Sentence} text=${trouble ?? ""} /></td>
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
