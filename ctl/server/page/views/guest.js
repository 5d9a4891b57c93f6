// One guest: its actions, and the tabs below them.
import { useState } from "preact/hooks";
import { perform } from "../actions.js";
import { path } from "../api.js";
import { MIB, count, guestCondition, runs, size } from "../format.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import {
  Action, Badge, Empty, Heading, Input, NAME_INPUT, Problem, Progress, Select, ServerBadge, boardLink,
} from "../parts/basics.js";
import { Dialog, Menu, Prompt } from "../parts/dialog.js";
import { isAdmin, mayOperate, mayStop, operatesCluster } from "../store.js";
import { GuestBackups } from "./guest-backups.js";
import { GuestConsole, GuestShell } from "./guest-console.js";
import { GuestLogs } from "./guest-container.js";
import { GuestSettings } from "./guest-settings.js";
import { GuestStorage } from "./guest-storage.js";
import { GuestSummary } from "./guest-summary.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

/** @param {{ status: ClusterStatus, name: string, tab?: string }} props */
export function GuestView({ status, name, tab = "" }) {
  useTitle(name);
  const guest = status.guests.find((it) => it.name === name);
  const back = ["#/guests", "Guests"];
  if (!guest) {
    return html`<${Heading} title=${name} back=${back} />
      <section class="card"><${Empty} icon="guest" title="There is no guest of this name" /></section>`;
  }
  const containerTabs = [
    { id: "logs", label: "Logs", view: GuestLogs },
    { id: "shell", label: "Shell", view: GuestShell },
  ];
  const tabs = [
    { id: "", label: "Summary", view: GuestSummary },
    ...(guest.container && mayOperate(guest) ? containerTabs : []),
    ...(mayOperate(guest) ? [{ id: "console", label: "Console", view: GuestConsole }] : []),
    { id: "storage", label: "Storage", view: GuestStorage },
    ...(guest.holds_key ? [] : [{ id: "backups", label: "Backups", view: GuestBackups }]),
    ...(mayOperate(guest) ? [{ id: "settings", label: "Settings", view: GuestSettings }] : []),
  ];
  const shown = tabs.find((it) => it.id === tab) ?? tabs[0];
  const subtitle = html`<${Badge} ...${guestCondition(guest)} /><${ServerBadge} guest=${guest} />
    <span>
      ${guest.board && html`on ${boardLink(guest.board)} · `}
      ${count(guest.vcpus, "vCPU")} · ${size(guest.ram_mib * MIB)}
    </span>`;
  return html`
    <${Heading} title=${name} back=${back} subtitle=${subtitle}>
      ${mayOperate(guest) && html`<${GuestActions} guest=${guest} status=${status} />`}
    <//>
    ${guest.trouble && html`<${Problem} tone="warn" text=${guest.trouble} />`}
    ${guest.moves_to && html`<${Migration} guest=${guest} />`}
    <nav class="tabs" aria-label="Guest">
      ${tabs.map((it) => html`<a href=${path`#/guests/${name}/${it.id}`}
        aria-current=${it === shown ? "page" : undefined}>
        ${it.label}
      </a>`)}
    </nav>
    <${shown.view} guest=${guest} />`;
}

/** @param {{ guest: Guest }} props */
function Migration({ guest }) {
  const progress = guest.move_progress;
  const total = progress ? progress.sent_bytes + progress.left_bytes : 0;
  return html`<section class="card">
    <header>
      <h2>Migrating to ${guest.moves_to}</h2>
      ${mayOperate(guest) && html`<${Action} kind="small"
        onClick=${() => perform("DELETE", path`/guests/${guest.name}/migration`)}>
        Cancel migration
      <//>`}
    </header>
    ${progress &&
      html`<p class="muted">${progress.step}: ${size(progress.sent_bytes)} sent, ${size(progress.left_bytes)} left</p>`}
    <${Progress} label="Migration"
      percent=${progress && total ? Math.round((100 * progress.sent_bytes) / total) : null} />
  </section>`;
}

/** @param {{ guest: Guest, status: ClusterStatus }} props */
function GuestActions({ guest, status }) {
  const [isCloning, setCloning] = useState(false);
  const [isDeleting, setDeleting] = useState(false);
  const base = path`/guests/${guest.name}`;
  const act = (/** @type {string} */ verb) => () => perform("POST", `${base}/${verb}`);
  const force = (/** @type {string} */ verb) => () => perform("POST", `${base}/${verb}`, { force: true });
  const isRunning = runs(guest);
  const isStopped = guest.wanted === "stopped" && !guest.board;
  const others = status.boards.filter((it) => it.state === "in" && !it.drained && it.name !== guest.board);
  const targets = [
    ["", "The board that suits it best"],
    ...others.map((it) => [it.name, `${it.name} (${size(it.memory_free_mib * MIB)} free)`]),
  ];
  const clone = async (/** @type {Fields} */ { name = "", start }) => {
    setCloning(false);
    await perform("POST", `${base}/clone`, { name, start: !!start });
  };
  const remove = async (/** @type {Fields} */ { volumes }) => {
    setDeleting(false);
    const isDone = await perform("DELETE", base, { volumes: !!volumes });
    if (isDone && location.hash.startsWith(`#${base}`)) location.hash = "#/guests";
  };
  return html`
    ${guest.wanted === "stopped" && html`<${Action} kind="primary" icon="play" onClick=${act("start")}>Start<//>`}
    ${guest.suspended && html`<${Action} kind="primary" icon="play" onClick=${act("wake")}>Wake<//>`}
    ${!isStopped && mayStop(guest) && html`
      <${Prompt} label="Shut down" icon="power" title="Shut ${guest.name} down?"
        disabled=${!isRunning} onSubmit=${act("shutdown")}>
        <p>This presses its power button. It stays off until you start it.</p>
      <//>`}
    ${!isStopped && html`
      <${Prompt} label="Migrate" icon="move" title="Migrate ${guest.name}" disabled=${!isRunning || !!guest.moves_to}
        onSubmit=${(/** @type {Fields} */ { to }) => perform("POST", `${base}/migration`, { to })}>
        <p>It keeps running, and keeps its connections.</p>
        <${Select} label="Destination" name="to" options=${targets} />
      <//>`}
    <${Menu}>
      <${Action} disabled=${!isRunning} onClick=${act("reboot")}>Reboot<//>
      <${Action} disabled=${isStopped} onClick=${act("restart")}>Restart<//>
      ${mayStop(guest) && html`<${Action} disabled=${isStopped} onClick=${act("stop")}>Stop<//>`}
      ${operatesCluster() && !guest.holds_key && html`<${Action} onClick=${() => setCloning(true)}>Clone<//>`}
      <${Action} kind="risky" disabled=${isStopped} onClick=${force("restart")}>Force restart<//>
      ${mayStop(guest) && html`<${Action} kind="risky" disabled=${isStopped} onClick=${force("stop")}>Force stop<//>`}
      ${operatesCluster() && mayStop(guest) && html`<${Action} kind="risky" disabled=${!isStopped}
        onClick=${() => (isAdmin() ? setDeleting(true) : remove({}))}>
        ${isStopped ? "Delete" : "Delete (stop it first)"}
      <//>`}
    <//>
    ${isDeleting && html`<${Dialog} title="Delete ${guest.name}?" verb="Delete" kind="risky"
      onSubmit=${remove} onCancel=${() => setDeleting(false)}>
      <p>Its backups stay. Its volumes stay too, with their snapshots, unless you choose otherwise.</p>
      <label class="check"><input type="checkbox" name="volumes" /><span>Delete its volumes too</span></label>
    <//>`}
    ${isCloning && html`<${Dialog} title="Clone ${guest.name}" verb="Clone"
      onSubmit=${clone} onCancel=${() => setCloning(false)}>
      <p>The clone gets its own addresses, and starts from the present contents of the volumes. No data is copied.</p>
      <${Input} label="Name of the clone" name="name" ...${NAME_INPUT} />
      ${guest.container && html`<label class="check"><input type="checkbox" name="start" />
        <span>Start it even if it has the same writable shares, secrets or Compose projects</span></label>`}
    <//>`}`;
}
