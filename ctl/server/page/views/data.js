// Where backups go, and what deleted guests have left behind: their backups and their volumes.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { byName, count, listed, size, time, usedSize } from "../format.js";
import { taskRevision, useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Action, Card, Copyable, Empty, Facts, Heading, Problem, Select, Table, loaded } from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { hasDuties, isAdmin } from "../store.js";
import { Schedule, SetUpBackups } from "./backup-setup.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

const VOLUMES_REFRESH_MS = 60_000;
/** The name of a server guest's volume, which nobody can copy. */
const KEY_VOLUME = /^hearth-key-[0-9a-f]{16}$/;

/** @param {{ status: ClusterStatus }} props */
export function DataView({ status }) {
  useTitle("Data");
  // A command may delete a guest, too.
  const revision = `${taskRevision()} ${status.guests.map((it) => it.name)}`;
  return html`
    <${Heading} title="Data" subtitle="Backups, and what deleted guests have left behind" />
    ${isAdmin() && html`<${Repository} />`}
    <${DeletedGuests} guests=${status.guests} revision=${revision} />
    <${UnusedVolumes} revision=${revision} />`;
}

function Repository() {
  /** @type {import("../hooks.js").Resource<Api<"Settings">>} */
  const settings = useResource("/settings", { revision: taskRevision() });
  const tools = settings.data?.backup && html`
    <a class="button small" href="#/data/setup">Change settings</a>
    <${Action} kind="small" onClick=${() => perform("POST", "/backups/prune")}>Prune now<//>
    <${Action} kind="small risky" onClick=${() => perform("DELETE", "/settings/backup")}>Turn off<//>`;
  return html`<${Card} title="Backups" tools=${tools}>
    ${loaded(settings, ({ backup, ssh_key }) => backup
      ? html`<${Facts} rows=${[
        ["Repository", backup.repository],
        ssh_key && backup.repository.startsWith("sftp:") && ["SSH key", html`<${Copyable} text=${ssh_key} />`],
        ["Password file", backup.password_file],
        ["Schedule", html`<${Schedule} text=${backup.schedule} />`],
        hasDuties() && ["Tried restores", backup.trial],
        ["Pruning keeps", retention(backup)],
      ]} />`
      : html`<${Empty} icon="shield" title="Backups are not set up">
        <p>Copies on other boards do not help against a deleted file, a fire or a thief.</p>
        <${SetUpBackups} />
      <//>`)}
  <//>`;
}

/** @param {Api<"BackupSettings">} backup */
function retention({ keep_last, keep_daily, keep_weekly, keep_monthly }) {
  return `the last ${keep_last}, ${keep_daily} daily, ${keep_weekly} weekly and ${keep_monthly} monthly`;
}

/** @param {{ guests: Guest[], revision: string }} props */
function DeletedGuests({ guests, revision }) {
  /** @type {import("../hooks.js").Resource<Api<"BackupList">>} */
  const list = useResource("/backups", { revision });
  return html`<${Card} title="Backups of deleted guests">
    ${loaded(list, ({ backups: all, present = {} }) => {
      // A new guest may have the name of a deleted one.
      const isOfDeleted = (/** @type {Api<"Backup">} */ { guest, guest_id }) =>
        guest && (guest in present ? present[guest] !== guest_id : guests.every((it) => it.name !== guest));
      const backups = all.filter(isOfDeleted);
      const names = new Set(backups.flatMap((it) => it.guest ?? []));
      const clusters = new Map(all.filter((it) => it.inherited).map((it) => [it.cluster_id, it.cluster]));
      return html`
        ${[...clusters].map(([id, name]) => html`<div class="row" key=${id}>
          <p>Some backups belong to another cluster ${name} (ID ${id}), and are not pruned.</p>
          ${isAdmin() && html`<${Action} kind="small risky"
            onClick=${() => perform("POST", "/backups/adopt", { from_cluster: id })}>Take them over<//>`}
        </div>`)}
        ${names.size === 0
          ? html`<p class="muted">No deleted guest has a backup.</p>`
          : html`
            <p class="muted">The last backups of a guest stay until you remove them.</p>
            <${Table} label="Backups of deleted guests" columns=${["Guest", "Backups", "Newest", "Data", ""]}>
              ${[...names].map((name) => deletedGuestRow(name, backups.filter((it) => it.guest === name).reverse()))}
            <//>`}`;
    })}
  <//>`;
}

/**
 * @param {string} name
 * @param {Api<"Backup">[]} backups The newest first.
 */
function deletedGuestRow(name, backups) {
  const base = path`/guests/${name}/backups`;
  const choices = backups.map((it) => [`${it.number}`, `${it.number}: ${time(it.time * 1_000)}`]);
  const restore = (/** @type {Fields} */ { number }) => perform("POST", `${base}/restore`, { number: Number(number) });
  return html`<tr key=${name}>
    <th scope="row">${name}</th>
    <td>${backups.length}</td>
    <td>${time(backups[0].time * 1_000)}</td>
    <td>${size(backups[0].data_bytes)}</td>
    <td>${isAdmin() && html`<div class="buttons">
      <${Prompt} kind="small" label="Restore" title="Restore ${name}" onSubmit=${restore}>
        <p>It is created again, with the settings, addresses and volumes that it had then.</p>
        <${Select} label="Backup" name="number" options=${choices} />
      <//>
      <${Action} kind="small risky" label="Remove the backups of ${name}"
        onClick=${() => perform("DELETE", base)}>Remove<//>
    </div>`}</td>
  </tr>`;
}

/** @param {{ revision: string }} props */
function UnusedVolumes({ revision }) {
  /** @type {import("../hooks.js").Resource<Api<"VolumeList">>} */
  const list = useResource("/volumes", { revision, everyMs: VOLUMES_REFRESH_MS });
  return html`<${Card} title="Unused volumes">
    ${loaded(list, ({ boards, without }) => {
      const copies = boards.flatMap(({ board, volumes, interrupted = [] }) =>
        [...volumes, ...interrupted].map((it) => ({ ...it, board })));
      const names = new Set(copies.filter((it) => !it.used).sort(byName).map((it) => it.name));
      return html`
        ${without.length > 0 && html`<${Problem} tone="warn"
          text="No answer, or no disk with volumes: ${listed(without)}." />`}
        ${names.size === 0
          ? html`<p class="muted">Every volume belongs to a guest.</p>`
          : html`
            <p class="muted">No guest has these. They keep their data and their space until you remove them.</p>
            <${Table} label="Unused volumes" columns=${["Name", "Size", "Used", "Boards", ""]}>
              ${[...names].map((name) => volumeRow(name, copies.filter((it) => it.name === name)))}
            <//>`}`;
    })}
  <//>`;
}

/**
 * @param {string} name
 * @param {(Api<"VolumeInfo"> & { board: string })[]} copies All of that name, also those that a guest has.
 */
function volumeRow(name, copies) {
  const unused = copies.filter((it) => !it.used);
  const [{ bytes, ready, snapshots }] = unused;
  const boards = unused.map((it) => it.board);
  // The cluster knows which copies of a kept volume are current, unless a guest has a volume of that name too.
  const isKept = unused.length === copies.length && unused.some((it) => it.role === "kept");
  const holdsKey = KEY_VOLUME.test(name);
  const remarks = [
    holdsKey && "from an earlier server, with the cluster's key",
    !ready && "incomplete",
    snapshots.length > 0 && count(snapshots.length, "snapshot"),
    unused.length < copies.length && "a guest has one of this name on another board",
  ];
  return html`<tr key=${name}>
    <th scope="row">${name} <small>${remarks.filter(Boolean).join(", ")}</small></th>
    <td>${size(bytes)}</td>
    <td>${usedSize(unused[0])}</td>
    <td>${boards.join(", ")}</td>
    <td>${isAdmin() && html`<div class="buttons">
      ${!holdsKey && html`<${Prompt} kind="small" label="Export" title="Export ${name}" disabled=${!ready}
        onSubmit=${() => perform("POST", path`/volumes/${name}/export`, { boards: isKept ? [] : boards })}>
        <p>This copies it to a file on the server. A new guest or a template can start from that, under Images.</p>
      <//>`}
      <${Action} kind="small risky" label="Remove volume ${name}"
        onClick=${() => perform("DELETE", path`/volumes/${name}`, { boards })}>Remove<//>
    </div>`}</td>
  </tr>`;
}
