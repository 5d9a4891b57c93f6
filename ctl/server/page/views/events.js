// The event log, with a filter.
import { useState } from "preact/hooks";
import { byName } from "../format.js";
import { useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Heading, Input, Select, loaded, valueOf } from "../parts/basics.js";
import { EventList } from "../parts/events.js";
import { seesCluster, state } from "../store.js";

const PAGE = 100;

/** @param {{ query: URLSearchParams }} props The filter to begin with. */
export function EventsView({ query }) {
  useTitle("Events");
  const initial = (/** @type {string} */ key) => query.get(key) ?? "";
  const [filter, setFilter] = useState({ search: initial("search"), guest: initial("guest"), board: initial("board") });
  // Each older page is named by the event before which it ends.
  const [pages, setPages] = useState(/** @type {number[]} */ ([]));
  const conditions = Object.entries({ ...filter, limit: `${PAGE}`, before: `${pages.at(-1) ?? ""}` });
  /** @type {import("../hooks.js").Resource<Api<"Events">>} */
  const list = useResource(`/events?${new URLSearchParams(conditions.filter(([, value]) => value))}`, {
    revision: state.events.at(-1)?.id,
  });
  const bind = (/** @type {keyof typeof filter} */ key) => ({
    value: filter[key],
    onInput: (/** @type {Event} */ event) => {
      setFilter({ ...filter, [key]: valueOf(event) });
      setPages([]);
    },
  });
  const choices = (/** @type {{ name: string }[]} */ all = []) =>
    [["", "All"], ...[...all].sort(byName).map((it) => [it.name, it.name])];
  const status = state.overview?.status;
  return html`
    <${Heading} title="Events" subtitle="What the cluster has decided, and who has changed what">
      ${seesCluster() && html`<a class="button" href="#/notifications">Notifications</a>`}
    <//>
    <section class="card">
      <div class="filters">
        <${Input} label="Search" type="search" placeholder="Any text" ...${bind("search")} />
        <${Select} label="Guest" options=${choices(status?.guests)} ...${bind("guest")} />
        <${Select} label="Board" options=${choices(status?.boards)} ...${bind("board")} />
      </div>
      ${loaded(list, ({ events }) => html`
        <${EventList} events=${events} />
        ${(pages.length > 0 || events.length === PAGE) && html`<div class="buttons">
          <button type="button" disabled=${pages.length === 0}
            onClick=${() => setPages(pages.slice(0, -1))}>Newer</button>
          <button type="button" disabled=${events.length < PAGE}
            onClick=${() => setPages([...pages, events[0].id])}>Older</button>
        </div>`}`)}
    </section>`;
}
