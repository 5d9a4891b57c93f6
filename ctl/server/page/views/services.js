// Services with their back ends, and groups with their members.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { count, percent, words } from "../format.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import {
  Action, Badge, Card, Copyable, Empty, Heading, Input, NAME_INPUT, Problem, Table, boardLink, guestLink,
} from "../parts/basics.js";
import { UpdateButton } from "../parts/container.js";
import { Prompt } from "../parts/dialog.js";
import { isAdmin, operatesCluster } from "../store.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

const MAX_PORT = 65_535;

/**
 * The states of services, back ends, groups and members. All others are bad.
 * @type {Record<string, Tone | undefined>}
 */
const TONES = {
  serving: "good", healthy: "good", steady: "good", ready: "good",
  checking: "busy", starting: "busy", draining: "busy", growing: "busy", shrinking: "busy",
  rolling: "busy", deleting: "busy",
  degraded: "warn", stopped: "idle",
};

/** @param {string} id */
function stateBadge(id) {
  return html`<${Badge} label=${words(id.replace("backend", "back end"))} tone=${TONES[id] ?? "bad"} />`;
}

/** @param {{ status: ClusterStatus }} props */
export function ServicesView({ status }) {
  useTitle("Services");
  return html`
    <${Heading} title="Services" subtitle="Addresses that several guests serve">
      ${operatesCluster() && html`<${NewService} />`}
    <//>
    ${status.services.length === 0 && html`<section class="card">
      <${Empty} icon="service" title="No services yet">
        <p>A service spreads the connections to one address over several guests, and outlives any board.</p>
      <//>
    </section>`}
    ${status.services.map((service) => html`<${ServiceCard} key=${service.name} service=${service} />`)}
    ${status.groups.map((group) => html`<${GroupCard} key=${group.name} group=${group} guests=${status.guests} />`)}`;
}

function NewService() {
  const create = (/** @type {Fields} */ { name, address, port, guestPort = port, to = "", http }) => {
    const ports = [{ protocol: "tcp", port: Number(port), guest_port: Number(guestPort) }];
    return perform("POST", "/services", { name, address, ports, http, to: to.split(/[\s,]+/).filter(Boolean) });
  };
  return html`<${Prompt} kind="primary" icon="plus" label="New service" title="New service"
    verb="Create" onSubmit=${create}>
    <${Input} label="Name" name="name" ...${NAME_INPUT} />
    <${Input} label="Address" name="address" required hint="An unused IPv4 address in the guests' subnet." />
    <div class="pair">
      <${Input} label="TCP port" name="port" type="number" min="1" max=${MAX_PORT} required />
      <${Input} label="Guests' port" name="guestPort" type="number" min="1" max=${MAX_PORT} placeholder="The same" />
    </div>
    <${Input} label="Back ends" name="to" required hint="Guests, separated by commas, or group:NAME." />
    <${Input} label="Path of an HTTP health check" name="http" placeholder="None: check by TCP" />
  <//>`;
}

/** @param {{ service: Service }} props */
function ServiceCard({ service }) {
  const { name, address, ports, announcer, backends, connections } = service;
  const tools = html`${stateBadge(service.state)}
    ${operatesCluster() && html`<${Action} kind="small risky" label="Delete ${name}"
      onClick=${() => perform("DELETE", path`/services/${name}`)}>Delete<//>`}`;
  return html`<${Card} title=${name} tools=${tools}>
    <p class="row">
      <${Copyable} text=${address} />
      <span class="muted">
        ${ports.map((it) => `${it.port}/${it.protocol}`).join(", ")} · ${count(connections, "connection")}
        ${announcer && html` · announced by ${boardLink(announcer)}`}
      </span>
    </p>
    ${service.conflict && html`<${Problem}
      text="Another machine, ${service.conflict}, uses this address. Give one of them another." />`}
    <${Table} label="Back ends of ${name}" columns=${["Back end", "Health", "Board", "Address", "Connections"]}>
      ${backends.map((it) => html`<tr key=${it.guest}>
        <th scope="row">${guestLink(it.guest)}</th>
        <td>${stateBadge(it.state)} <small>${it.reason}</small></td>
        <td>${boardLink(it.board)}</td>
        <td>${it.address ?? "–"}</td>
        <td>${it.connections ?? "–"}</td>
      </tr>`)}
    <//>
  <//>`;
}

/** @param {{ group: Group, guests: Guest[] }} props */
function GroupCard({ group, guests }) {
  const { name, min, max } = group;
  const hasContainers = guests.some((it) => it.group === name && it.container);
  const resize = (/** @type {Fields} */ fields) => {
    return perform("PUT", path`/groups/${name}`, { size: { min: Number(fields.min), max: Number(fields.max) } });
  };
  const tools = html`${stateBadge(group.state)}
    ${hasContainers && isAdmin() && html`<${UpdateButton} name=${name} isGroup />`}
    ${operatesCluster() && html`<${Prompt} kind="small" label="Resize" title="Resize group ${name}" onSubmit=${resize}>
      <div class="pair">
        <${Input} label="At least" name="min" type="number" min="0" required defaultValue=${min} />
        <${Input} label="At most" name="max" type="number" min="0" required defaultValue=${max} />
      </div>
    <//>`}`;
  return html`<${Card} title="Group ${name}" tools=${tools}>
    <p class="muted">
      ${group.ready} of ${count(group.size, "member")} ready${min < max && ` · between ${min} and ${max}, by load`}
      ${group.busy_percent != null && ` · ${percent(group.busy_percent)} busy`}
    </p>
    ${group.reason && html`<${Problem} tone="warn" text=${group.reason} />`}
    <${Table} label="Members of ${name}" columns=${["Member", "State", "Board", "Address"]}>
      ${group.members.map((it) => html`<tr key=${it.guest}>
        <th scope="row">${guestLink(it.guest)}</th>
        <td>${stateBadge(it.state)} <small>${it.reason}</small></td>
        <td>${boardLink(it.board)}</td>
        <td>${it.address ?? "–"}</td>
      </tr>`)}
    <//>
  <//>`;
}
