// All guests, in a table that can be searched.
import { useState } from "preact/hooks";
import { MIB, addressesOf, byName, count, guestCondition, percent, size } from "../format.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import {
  Badge, Copyable, Empty, Heading, Input, ServerBadge, Table, boardLink, guestLink, valueOf,
} from "../parts/basics.js";
import { Icon } from "../parts/icons.js";
import { operatesCluster } from "../store.js";

export function NewGuestButton() {
  return operatesCluster() && html`<a class="button primary" href="#/new"><${Icon} name="plus" />New guest</a>`;
}

/** @param {{ status: ClusterStatus }} props */
export function GuestsView({ status }) {
  useTitle("Guests");
  const [search, setSearch] = useState("");
  const matches = (/** @type {Guest} */ guest) => {
    const addresses = addressesOf(guest).map((it) => it.address);
    const fields = [guest.name, guest.board, guestCondition(guest).label, ...addresses];
    return fields.join(" ").toLowerCase().includes(search.trim().toLowerCase());
  };
  const guests = status.guests.filter(matches).sort(byName);
  return html`
    <${Heading} title="Guests" subtitle=${count(status.guests.length, "guest")}><${NewGuestButton} /><//>
    <section class="card">
      ${status.guests.length === 0
        ? html`<${Empty} icon="guest" title="No guests yet"><p>Bring a disk image, and it runs in a minute.</p><//>`
        : html`
          <div class="filters">
            <${Input} label="Search" type="search" placeholder="Name, board, state or address" value=${search}
              onInput=${(/** @type {Event} */ event) => setSearch(valueOf(event))} />
          </div>
          <${Table} label="Guests" columns=${["Name", "State", "Board", "Address", "CPU", "Memory", "Protection"]}>
            ${guests.map((guest) => html`<${Row} key=${guest.name} guest=${guest} />`)}
          <//>
          ${guests.length === 0 && html`<p class="muted loading">No guest matches.</p>`}`}
    </section>`;
}

/** @param {{ guest: Guest }} props */
function Row({ guest }) {
  const address = addressesOf(guest)[0]?.address;
  const copies = guest.replicas?.boards.filter((it) => it.standing === "current").length;
  const protection = [
    guest.protection.ready && `standby on ${guest.protection.backup}`,
    guest.replicas && `${copies} of ${count(guest.replicas.copies, "copy", "copies")}`,
  ];
  return html`<tr>
    <th scope="row">${guestLink(guest.name)} <${ServerBadge} guest=${guest} /></th>
    <td><${Badge} ...${guestCondition(guest)} /></td>
    <td>${boardLink(guest.board)}</td>
    <td>${address ? html`<${Copyable} text=${address} />` : "–"}</td>
    <td>${percent(guest.cpu_used_percent)}</td>
    <td>${size(guest.ram_mib * MIB)}</td>
    <td>${protection.filter(Boolean).join(", ") || "–"}</td>
  </tr>`;
}
