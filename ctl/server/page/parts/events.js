// Lists of events.
import { time } from "../format.js";
import { useResource } from "../hooks.js";
import { html } from "../html.js";
import { state } from "../store.js";
import { Card, Sentence, loaded } from "./basics.js";

const RECENT_EVENTS = 8;

/** @type {Record<string, Tone | undefined>} */
const TONES = {
  fenced: "bad",
  damaged: "bad",
  alert: "warn",
  unbacked: "warn",
  stayed: "warn",
  outofstep: "warn",
  unhealthy: "warn",
  ran: "good",
  instep: "good",
  backed: "good",
  healthy: "good",
  joined: "good",
  continued: "good",
  cleared: "good",
  api: "busy",
};

/** @param {{ events: ClusterEvent[] }} props The events, the oldest first. */
export function EventList({ events }) {
  if (events.length === 0) return html`<p class="muted">No events.</p>`;
  const row = (/** @type {ClusterEvent} */ event) => html`<li key=${event.id} class=${TONES[event.what] ?? "idle"}>
    <time>${event.unix_ms ? "" : "before "}${time(event.logged_unix_ms)}</time>
    <span class="dot" />
    <span><${Sentence} text=${event.text} /></span>
  </li>`;
  return html`<ol class="events">${events.map(row).reverse()}</ol>`;
}

/** @param {{ filter?: Record<string, string> }} props The parameters that select the events. */
export function RecentEvents({ filter = {} }) {
  const query = new URLSearchParams(filter).toString();
  /** @type {import("../hooks.js").Resource<Api<"Events">>} */
  const fetched = useResource(query ? `/events?limit=${RECENT_EVENTS}&${query}` : null, {
    revision: state.events.at(-1)?.id,
  });
  const resource = query ? fetched : { data: { events: state.events.slice(-RECENT_EVENTS) } };
  return html`<${Card} title="Recent events" tools=${html`<a href="#/events?${query}">All events</a>`}>
    ${loaded(resource, ({ events }) => html`<${EventList} events=${events} />`)}
  <//>`;
}
