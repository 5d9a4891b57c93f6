// A guest's machine, disks, NICs and name, and the changes that wait for its next start.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { MIB, size } from "../format.js";
import { taskRevision, useResource } from "../hooks.js";
import { html } from "../html.js";
import {
  Action, Card, Facts, Input, NAME_INPUT, Problem, Select, Sentence, Table, loaded,
} from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { isAdmin, operatesCluster } from "../store.js";
import { ContainerSettings } from "./guest-container.js";
import { GrowVolume } from "./guest-storage.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */
/** @typedef {{ settings: Api<"GuestSettings">, base: string, mayChange: boolean }} Part */

const REFRESH_MS = 15_000;
const MAX_VCPUS = 8;
const POWER_OFF_ACTIONS = [["stop", "It stays off"], ["restart", "It starts again"]];
const ADDRESS_HINT = "Such as 10.7.0.11/24. Without one it asks your network's DHCP server.";

/** @param {{ guest: Guest }} props */
export function GuestSettings({ guest }) {
  const base = path`/guests/${guest.name}`;
  /** @type {import("../hooks.js").Resource<Api<"GuestSettings">>} */
  const resource = useResource(`${base}/settings`, {
    revision: [taskRevision(), guest.epoch, guest.phase_id].join(),
    everyMs: REFRESH_MS,
  });
  return loaded(resource, (settings) => {
    const obstacle = settings.locked ?? lackOfAccess(settings);
    const part = { settings, base, mayChange: !obstacle };
    return html`<div class="stack">
      ${obstacle && html`<${Problem} tone="warn" text=${obstacle} />`}
      ${settings.pending.length > 0 && html`<${Pending} ...${part} guest=${guest} />`}
      <${Machine} ...${part} />
      ${settings.container
        ? html`<${ContainerSettings} name=${guest.name} container=${settings.container} mayChange=${!obstacle} />`
        : html`<${Disks} ...${part} />`}
      <${Nics} ...${part} />
      ${!guest.holds_key && html`<${Card} title="As a table">
        <p class="muted">${settings.in_file
          ? "This guest is in cluster.toml, and changes go there too."
          : "Add this to cluster.toml, and the file manages the guest."}</p>
        <div class="scroller" role="group" aria-label="The guest's table" tabindex="0">
          <pre>${settings.table}</pre>
        </div>
      <//>`}
    </div>`;
  });
}

/** @param {Api<"GuestSettings">} settings */
function lackOfAccess(settings) {
  if (!operatesCluster()) return "Changing a guest takes a token for the whole cluster.";
  return settings.in_file && !isAdmin() ? "This guest is in cluster.toml, which only an admin can change." : undefined;
}

/** @param {Part & { guest: Guest }} props */
function Pending({ settings, base, mayChange, guest }) {
  const tools = html`
    <${Prompt} label="Reboot now" title="Reboot ${guest.name}?" disabled=${guest.phase_id !== "running"}
      onSubmit=${() => perform("POST", `${base}/reboot`)}>
      <p>This presses its power button. It then starts with these changes.</p>
    <//>
    ${mayChange && html`<${Action} onClick=${() => perform("DELETE", `${base}/pending`)}>Revert<//>`}`;
  return html`<${Card} title="Pending until its next start" tools=${tools}>
    <ul class="steps">${settings.pending.map((it) => html`<li key=${it}><${Sentence} text=${it} /></li>`)}</ul>
  <//>`;
}

/** @param {Part} props */
function Machine({ settings, base, mayChange }) {
  const { guest, memory_mib, vcpus, priority, on_poweroff, command_line, nics } = settings;
  const hasKernel = command_line != null && !settings.container;
  const address = nics[0]?.address ?? "none";
  const action = POWER_OFF_ACTIONS.find((it) => it[0] === on_poweroff) ?? POWER_OFF_ACTIONS[0];
  const presentFirst = [action, ...POWER_OFF_ACTIONS.filter((it) => it !== action)];
  const change = (/** @type {Fields} */ fields) => {
    /** @type {Record<string, unknown>} */
    const present = { memory_mib, vcpus, priority, on_poweroff, command_line, address };
    const wanted = {
      memory_mib: Number(fields.memory),
      vcpus: Number(fields.vcpus),
      priority: Number(fields.priority),
      on_poweroff: fields.on_poweroff,
      command_line: hasKernel ? fields.command_line ?? "" : command_line,
      address: fields.address ?? "none",
    };
    const changed = Object.entries(wanted).filter(([key, value]) => value !== present[key]);
    return perform("POST", `${base}/settings`, { settings: Object.fromEntries(changed) });
  };
  const rename = async (/** @type {Fields} */ { name = "" }) => {
    const isDone = await perform("POST", `${base}/rename`, { name });
    if (isDone && location.hash.startsWith(`#${base}/`)) location.hash = path`#/guests/${name}/settings`;
  };
  const tools = html`
    <${Prompt} label="Rename" title="Rename ${guest}" onSubmit=${rename}>
      <p>It keeps running, and keeps its addresses, volumes, snapshots and backups.</p>
      <${Input} label="New name" name="name" defaultValue=${guest} ...${NAME_INPUT} />
    <//>
    <${Prompt} label="Edit" title="Settings of ${guest}" verb="Save" onSubmit=${change}>
      <p>A running guest gets its memory, vCPUs, address and command line at its next start.</p>
      <div class="pair">
        <${Input} label="Memory in MiB" name="memory" type="number" min="2" step="2" required
          defaultValue=${memory_mib} />
        <${Input} label="vCPUs" name="vcpus" type="number" min="1" max=${MAX_VCPUS} required defaultValue=${vcpus} />
      </div>
      <div class="pair">
        <${Input} label="Priority" name="priority" type="number" min="0" max="255" required defaultValue=${priority} />
        <${Select} label="When it powers off" name="on_poweroff" options=${presentFirst} />
      </div>
      ${nics.length > 0 && html`<${Input} label="Address of its first NIC" name="address" hint=${ADDRESS_HINT}
        defaultValue=${nics[0].address ?? ""} />`}
      ${hasKernel && html`<${Input} label="Command line" name="command_line" defaultValue=${command_line} />`}
    <//>`;
  return html`<${Card} title="Machine" tools=${mayChange && tools}>
    <${Facts} rows=${[
      ["Memory", size(memory_mib * MIB)],
      ["vCPUs", vcpus],
      ["Priority", priority],
      ["When it powers off", action[1]],
      hasKernel && !!command_line && ["Command line", html`<code>${command_line}</code>`],
    ]} />
  <//>`;
}

/** @param {Part} props */
function Disks({ settings, base, mayChange }) {
  /** @type {import("../hooks.js").Resource<Api<"VolumeList">>} */
  const list = useResource(`${base}/volumes`, { revision: [taskRevision(), settings.pending].join() });
  const volumes = list.data?.boards.flatMap((disk) => disk.volumes) ?? [];
  const add = (/** @type {Fields} */ { name, gib }) =>
    perform("POST", `${base}/disks`, { name, size_mib: Math.ceil(Number(gib) * 1_024) });
  const tools = html`<${Prompt} icon="plus" label="Add disk" title="Add a disk to ${settings.guest}" onSubmit=${add}>
    <p>It is empty, and has as many copies as the guest's other volumes. A running guest gets it at its next start.</p>
    <${Input} label="Size in GiB" name="gib" type="number" step="any" min=${1 / 1_024} required />
    <${Input} label="Name" name="name" placeholder="data" ...${NAME_INPUT} required=${false} />
  <//>`;
  const row = (/** @type {Api<"DiskSettings">} */ { name, serial, volume, is_iso }) => {
    const bytes = volumes.find((it) => it.name === volume)?.bytes;
    const verb = is_iso ? "Eject" : "Remove";
    return html`<tr key=${serial}>
      <th scope="row">${name}${is_iso && html` <small>read-only</small>`}</th>
      <td>${volume ?? "None: it is reset at every start"}</td>
      <td>${bytes === undefined ? "–" : size(bytes)}</td>
      <td><code>${serial}</code></td>
      <td><div class="buttons">
        ${volume && bytes !== undefined && !is_iso && html`<${GrowVolume} name=${volume} bytes=${bytes} />`}
        ${mayChange && html`<${Prompt} kind="small risky" label=${verb} title="${verb} ${name}?"
          onSubmit=${() => perform("DELETE", base + path`/disks/${name}`)}>
          <p>A running guest loses it at its next start.${volume && ` The volume ${volume} is kept.`}</p>
        <//>`}
      </div></td>
    </tr>`;
  };
  return html`<${Card} title="Disks" tools=${mayChange && tools}>
    ${settings.disks.length === 0
      ? html`<p class="muted">It has none.</p>`
      : html`<${Table} label="Disks" columns=${["Name", "Volume", "Size", "Serial", ""]}>
        ${settings.disks.map(row)}
      <//>`}
  <//>`;
}

/** @param {Part} props */
function Nics({ settings, base, mayChange }) {
  const add = (/** @type {Fields} */ { address, vlan }) =>
    perform("POST", `${base}/nics`, { nic: { address, vlan: vlan && Number(vlan) } });
  const tools = html`<${Prompt} icon="plus" label="Add NIC" title="Add a NIC to ${settings.guest}" onSubmit=${add}>
    <p>A running guest gets it at its next start.</p>
    <${Input} label="Address" name="address" hint=${ADDRESS_HINT} />
    <${Input} label="VLAN" name="vlan" type="number" min="1" max="4094" placeholder="None" />
  <//>`;
  const row = (/** @type {Api<"NicSettings">} */ { mac, address, vlan }) => html`<tr key=${mac}>
    <th scope="row"><code>${mac}</code></th>
    <td>${address ?? "From the network"}</td>
    <td>${vlan ?? "–"}</td>
    <td>${mayChange && html`<div class="buttons">
      <${Prompt} kind="small risky" label="Remove" title="Remove the NIC ${mac}?"
        onSubmit=${() => perform("DELETE", base + path`/nics/${mac}`)}>
        <p>A running guest loses it at its next start.</p>
      <//>
    </div>`}</td>
  </tr>`;
  return html`<${Card} title="NICs" tools=${mayChange && tools}>
    ${settings.nics.length === 0
      ? html`<p class="muted">It has none.</p>`
      : html`<${Table} label="NICs" columns=${["MAC address", "Address", "VLAN", ""]}>${settings.nics.map(row)}<//>`}
  <//>`;
}
