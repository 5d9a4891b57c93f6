// The files in one of a guest's backups.
import { useState } from "preact/hooks";
import { messageOf, path, send } from "../api.js";
import { size, time } from "../format.js";
import { useResource } from "../hooks.js";
import { html } from "../html.js";
import { Action, Card, Input, Problem, Table, loaded, submitted } from "../parts/basics.js";

/** How long the browser gets to take a download over. */
const HANDOVER_MS = 60_000;

/**
 * A folder in a backup. Its `names` begin in a Compose project or one of its volumes, if that is set.
 * @typedef {{ names: string[], project?: string, volume?: string, partition?: string }} Place
 */

/**
 * @param {number} number
 * @param {Place} place
 */
function query(number, { names, ...source }) {
  const given = Object.entries(source).filter(([, value]) => value);
  return new URLSearchParams([["number", `${number}`], ["path", `/${names.join("/")}`], ...given]);
}

/**
 * A link cannot carry the session, so the browser gets the file once all of it has arrived.
 * @param {string} address
 */
async function save(address) {
  const response = await send("GET", address);
  const link = document.createElement("a");
  link.download = decodeURIComponent(response.headers.get("content-disposition")?.split("''")[1] ?? "");
  link.href = URL.createObjectURL(await response.blob());
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), HANDOVER_MS);
}

/** @param {{ guest: string, number: number, onClose: () => void }} props */
export function BackupFiles({ guest, number, onClose }) {
  const base = path`/guests/${guest}/backups`;
  const [place, setPlace] = useState(/** @type {Place} */ ({ names: [] }));
  const [transfer, setTransfer] = useState(/** @type {{ name?: string, error?: string }} */ ({}));
  /** @type {import("../hooks.js").Resource<Api<"FileList">>} */
  const list = useResource(`${base}/files?${query(number, place)}`);
  const download = (/** @type {string[]} */ names) => {
    setTransfer({ name: names.at(-1) ?? guest });
    save(`${base}/download?${query(number, { ...place, names })}`).then(
      () => setTransfer({}),
      (error) => setTransfer({ error: `The download has failed: ${messageOf(error)}` }),
    );
  };
  const open = (/** @type {string} */ label, /** @type {Place} */ to) =>
    html`<${Action} kind="small" onClick=${() => setPlace(to)}>${label}<//>`;
  const row = (/** @type {Api<"BackupFile">} */ file) => {
    const names = [...place.names, file.name];
    return html`<tr key=${file.name}>
      <th scope="row">
        ${file.kind === "folder" ? open(`${file.name}/`, { ...place, names }) : file.name}
        ${file.target && html` <small>→ ${file.target}</small>`}
      </th>
      <td>${typeof file.bytes === "number" && size(file.bytes)}</td>
      <td>${file.modified ? time(file.modified * 1_000) : ""}</td>
      <td>${file.kind !== "other" && html`<${Action} kind="small" label="Download ${file.name}"
        disabled=${!!transfer.name} onClick=${() => download(names)}>Download<//>`}</td>
    </tr>`;
  };
  const chooseSource = (/** @type {SubmitEvent} */ event) => {
    const { volume, partition } = submitted(event);
    setPlace({ names: [], volume, partition });
  };
  const tools = html`
    <${Action} disabled=${!list.data || !!transfer.name} onClick=${() => download(place.names)}>Download this folder<//>
    <${Action} onClick=${onClose}>Close<//>`;
  return html`<${Card} title="Files in backup ${number}" tools=${tools}>
    <div class="buttons">
      ${open(guest, { names: [] })}
      ${(place.project || place.volume || place.partition) &&
        open([place.project, place.volume, place.partition].filter(Boolean).join(": "), { ...place, names: [] })}
      ${place.names.map((name, at) => open(name, { ...place, names: place.names.slice(0, at + 1) }))}
    </div>
    ${transfer.name && html`<p class="muted" role="status">Fetching ${transfer.name}. Keep this page open.</p>`}
    ${transfer.error && html`<${Problem} text=${transfer.error} />`}
    ${loaded(list, ({ files, projects = [], unread = [] }) => html`
      ${projects.map(({ name: project, volumes }) => html`<div class="buttons" key=${project}>
        ${open(`Project ${project}`, { names: [], project })}
        ${volumes.map((volume) => open(`Volume ${volume}`, { names: [], project, volume }))}
      </div>`)}
      ${files.length === 0
        ? html`<p class="muted">The folder is empty.</p>`
        : html`<${Table} label="Files" columns=${["Name", "Size", "Changed", ""]}>${files.map(row)}<//>`}
      ${unread.length > 0 && html`
        <${Problem} tone="warn" text="This is not all of the backup: ${unread.join("; ")}." />
        <form onSubmit=${chooseSource}>
          <div class="pair">
            <${Input} label="Volume" name="volume" />
            <${Input} label="Partition" name="partition" type="number" min="1" />
          </div>
          <button>Look there</button>
        </form>`}`)}
  <//>`;
}
