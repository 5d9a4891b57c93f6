// A guest's backups: how they are going, and the way back to one.
import { useState } from "preact/hooks";
import { perform } from "../actions.js";
import { path } from "../api.js";
import { backupCondition, size, time } from "../format.js";
import { taskRevision, useResource } from "../hooks.js";
import { html } from "../html.js";
import { Action, Badge, Card, Empty, Facts, Input, NAME_INPUT, Sentence, Table, loaded } from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { isAdmin, isOperator } from "../store.js";
import { BackupFiles } from "./backup-files.js";
import { Schedule, SetUpBackups } from "./backup-setup.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

/** @type {Record<Api<"TrialId">, import("../format.js").Condition>} */
const TRIALS = {
  passed: { label: "Passed", tone: "good" },
  booted_only: { label: "Booted only", tone: "idle" },
  failed: { label: "Failed", tone: "bad" },
  skipped: { label: "Skipped", tone: "warn" },
  unknown: { label: "Unknown", tone: "idle" },
};

/** @param {number | null | undefined} unixS */
const when = (unixS) => (unixS ? time(unixS * 1_000) : "never");

/** @param {{ guest: Guest }} props */
export function GuestBackups({ guest }) {
  const last = guest.last_backup;
  if (!last) {
    const advice = guest.group
      ? "Its group makes it anew when it is needed."
      : "An admin has to set up backups, or the configuration has `backup = false` for it.";
    return html`<section class="card"><${Empty} icon="shield" title="This guest is not backed up">
      <p><${Sentence} text=${advice} /></p>
      ${!guest.group && html`<${SetUpBackups} />`}
    <//></section>`;
  }
  const base = path`/guests/${guest.name}/backups`;
  const tools = isOperator() && last.schedule && html`
    <${Action} disabled=${!last.time} onClick=${() => perform("POST", `${base}/trial`)}>Try a restore<//>
    <${Action} kind="primary" onClick=${() => perform("POST", base)}>Back up now<//>`;
  const partial = last.trial === "passed" && last.trial_partial ? ", with a sample of the data" : "";
  const dated = (/** @type {import("../format.js").Condition} */ condition, /** @type {string} */ text) =>
    html`<div class="row"><${Badge} ...${condition} />${text}</div>`;
  return html`
    <${Card} title="Last backup" tools=${tools}>
      <${Facts} rows=${[
        ["Last good backup", dated(backupCondition(last), when(last.time))],
        !!last.failed && ["Last failure", when(last.failed)],
        ["Last tried restore", last.trial ? dated(TRIALS[last.trial], when(last.trial_time) + partial) : "never"],
        !!last.trial && last.trial !== "passed" && ["Last one that passed", when(last.trial_passed)],
        ["Schedule", last.schedule ? html`<${Schedule} text=${last.schedule} />` : "none in the configuration"],
      ]} />
    <//>
    <${Backups} name=${guest.name} newest=${last.time} />`;
}

/** @param {{ name: string, newest?: number | null }} props */
function Backups({ name, newest }) {
  const base = path`/guests/${name}/backups`;
  /** @type {import("../hooks.js").Resource<Api<"BackupList">>} */
  const list = useResource(base, { revision: `${taskRevision()} ${newest}` });
  const [browsed, setBrowsed] = useState(/** @type {number | null} */ (null));
  const row = (/** @type {Api<"Backup">} */ backup, /** @type {string | undefined} */ guestId) => {
    const { id, number } = backup;
    const remark = backup.inherited ? "from another cluster" : backup.guest_id !== guestId && `of an earlier ${name}`;
    return html`<tr key=${id}>
      <th scope="row">${number}${remark && html` <small>${remark}</small>`}</th>
      <td>${when(backup.time)}</td>
      <td>${size(backup.data_bytes)}</td>
      <td>${backup.frozen ? "frozen" : "not frozen"}</td>
      <td>${isOperator() && html`<div class="buttons">
        ${isAdmin() && html`<${Action} kind="small" label="Files in backup ${number}"
          onClick=${() => setBrowsed(number)}>Files<//>`}
        ${isAdmin() && html`<${Prompt} kind="small" label="Restore beside" verb="Restore"
          title="Restore backup ${number} as a new guest"
          onSubmit=${(/** @type {Fields} */ fields) =>
            perform("POST", `${base}/restore-as`, { name: fields.name, start: !!fields.start, number })}>
          <p>The new guest gets addresses of its own, and ${name} keeps running. It has the same secrets and shares,
            so it stays stopped unless you choose otherwise.</p>
          <${Input} label="Name of the new guest" name="name" ...${NAME_INPUT} />
          <label class="check"><input type="checkbox" name="start" /><span>Start it</span></label>
        <//>`}
        <${Action} kind="small risky" label="Restore backup ${number}"
          onClick=${() => perform("POST", `${base}/restore`, { number })}>Restore<//>
      </div>`}</td>
    </tr>`;
  };
  if (browsed !== null) {
    return html`<${BackupFiles} guest=${name} number=${browsed} onClose=${() => setBrowsed(null)} />`;
  }
  return html`<${Card} title="Backups">
    ${loaded(list, ({ backups, present = {} }) => backups.length === 0
      ? html`<p class="muted">None yet.</p>`
      : html`<${Table} label="Backups" columns=${["Number", "Taken", "Data", "File systems", ""]}>
        ${[...backups].reverse().map((backup) => row(backup, present[name]))}
      <//>`)}
  <//>`;
}
