// A guest's volumes and snapshots.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { listed, size, time, usedSize } from "../format.js";
import { taskRevision, useResource } from "../hooks.js";
import { html } from "../html.js";
import { Action, Badge, Card, Empty, Input, NAME_INPUT, Problem, Progress, Table, loaded } from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { mayOperate, mayStop } from "../store.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

const GIB = 2 ** 30;
const REFRESH_MS = 30_000;
/** The names of the volumes with a firmware's variables or a container's image, which never need to grow. */
const FIXED_VOLUME = /-(efivars|oci-[0-9a-f]+)$/;

/** @type {Record<Api<"SyncState">, import("../format.js").Condition>} */
const SYNC_STATES = {
  current: { label: "in sync", tone: "good" },
  interrupted: { label: "interrupted", tone: "warn" },
  behind: { label: "behind", tone: "warn" },
  unknown: { label: "not used yet", tone: "idle" },
};

/** @param {{ guest: Guest }} props */
export function GuestStorage({ guest }) {
  /** @type {import("../hooks.js").Resource<Api<"VolumeList">>} */
  const list = useResource(path`/guests/${guest.name}/volumes`, {
    revision: `${taskRevision()} ${guest.replicas?.generation}`,
    everyMs: REFRESH_MS,
  });
  const hasVolumes = !!list.data && list.data.boards.length + list.data.without.length > 0;
  const resync = guest.volumes_renewing;
  return html`
    <${Card} title="Volumes">
      ${resync && html`<p class="muted">A copy is being resynced; about ${resync.seconds_left} s are left.</p>
        <${Progress} label="Resync" percent=${resync.percent} />`}
      ${loaded(list, (data) => hasVolumes ? html`<${Volumes} guest=${guest} list=${data} />` : html`
        <${Empty} icon="image" title="No volumes"><p>Nothing that this guest writes outlasts a restart.</p><//>`)}
    <//>
    ${hasVolumes && html`<${Snapshots} guest=${guest} />`}`;
}

/** @param {{ guest: Guest, list: Api<"VolumeList"> }} props */
function Volumes({ guest, list }) {
  const volumes = new Map(list.boards.flatMap((disk) => disk.volumes).map((volume) => [volume.name, volume]));
  const copies = (/** @type {string} */ name) => {
    const holders = list.boards.filter((disk) => disk.volumes.some((it) => it.name === name));
    if (!guest.replicas) return `only on ${listed(holders.map((disk) => disk.board))}`;
    return guest.replicas.boards.map(({ board, standing }) => {
      return html`<${Badge} label="${board}: ${SYNC_STATES[standing].label}" tone=${SYNC_STATES[standing].tone} />`;
    });
  };
  const row = (/** @type {Api<"VolumeInfo">} */ { name, bytes, read_only, ...usage }) => html`<tr key=${name}>
    <th scope="row">${name}${read_only && html` <small>read-only</small>`}</th>
    <td>${size(bytes)}</td>
    <td>${usedSize(usage)}</td>
    <td><div class="row">${copies(name)}</div></td>
    <td>${mayOperate(guest) && html`<div class="buttons">
      <${Action} kind="small" label="Check ${name}"
        onClick=${() => perform("POST", path`/volumes/${name}/check`)}>Check<//>
      ${!read_only && !FIXED_VOLUME.test(name) &&
        html`<${GrowVolume} name=${name} bytes=${bytes} isAutomatic=${guest.container} />`}
    </div>`}</td>
  </tr>`;
  return html`
    ${list.without.length > 0 && html`<${Problem} tone="warn"
      text="The copy on ${listed(list.without)} is out of reach." />`}
    <${Table} label="Volumes" columns=${["Name", "Size", "Used", "Copies", ""]}>${[...volumes.values()].map(row)}<//>`;
}

/** @param {{ name: string, bytes: number, isAutomatic?: boolean }} props */
export function GrowVolume({ name, bytes, isAutomatic }) {
  const next = isAutomatic ? "Its file system grows with it." : "Grow the file system inside the guest afterwards.";
  const grow = (/** @type {Fields} */ { gib }) =>
    perform("POST", path`/volumes/${name}/grow`, { bytes: Math.ceil(Number(gib) * GIB) });
  return html`<${Prompt} kind="small" label="Grow" title="Grow ${name}" onSubmit=${grow}>
    <${Input} label="New size in GiB" name="gib" type="number" step="any" min=${bytes / GIB} required
      hint="It has ${size(bytes)} now, and can never shrink. ${next}" />
  <//>`;
}

/** @param {{ guest: Guest }} props */
function Snapshots({ guest }) {
  const base = path`/guests/${guest.name}/snapshots`;
  /** @type {import("../hooks.js").Resource<Api<"SnapshotList">>} */
  const list = useResource(base, { revision: taskRevision(), everyMs: REFRESH_MS });
  const take = html`<${Prompt} icon="plus" label="Take snapshot" title="Take a snapshot of ${guest.name}"
    onSubmit=${(/** @type {Fields} */ { snapshot }) => perform("POST", base, { snapshot })}>
    <p>It holds all volumes at one moment. The guest keeps running.</p>
    <${Input} label="Name" name="snapshot" placeholder="before-upgrade" ...${NAME_INPUT} />
  <//>`;
  const row = (/** @type {Api<"GuestSnapshot">} */ { id, name, time: unixS, boards }) => html`<tr key=${id}>
    <th scope="row">${name}</th>
    <td>${unixS ? time(unixS * 1_000) : "–"}</td>
    <td>${boards.join(", ")}</td>
    <td>${mayOperate(guest) && html`<div class="buttons">
      ${mayStop(guest) && html`<${Action} kind="small" label="Roll back to ${name}"
        onClick=${() => perform("POST", base + path`/${name}/rollback`)}>
        Roll back
      <//>`}
      <${Action} kind="small risky" label="Delete ${name}"
        onClick=${() => perform("DELETE", base + path`/${name}`)}>Delete<//>
    </div>`}</td>
  </tr>`;
  return html`<${Card} title="Snapshots" tools=${mayOperate(guest) && take}>
    ${loaded(list, ({ snapshots }) => snapshots.length === 0
      ? html`<p class="muted">None yet. A snapshot is instant, and takes space only as the guest overwrites data.</p>`
      : html`<${Table} label="Snapshots" columns=${["Name", "Taken", "Boards", ""]}>${snapshots.map(row)}<//>`)}
  <//>`;
}
