// One board: its load, temperature, disk, guests and log.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { MIB, boardCondition, byName, count, size, time, usedSize, words } from "../format.js";
import { useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Action, Badge, Card, Empty, Facts, Heading, Problem, Table, loaded } from "../parts/basics.js";
import { BoardMeters, GuestChip, LabControls, LossSummary } from "../parts/board.js";
import { Prompt } from "../parts/dialog.js";
import { RecentEvents } from "../parts/events.js";
import { LoadCard } from "../parts/load.js";
import { LogText } from "../parts/log.js";
import { operatesCluster, seesCluster, state } from "../store.js";

const LOG_REFRESH_MS = 3_000;
const VOLUMES_REFRESH_MS = 60_000;

/** @param {{ status: ClusterStatus, name: string }} props */
export function BoardView({ status, name }) {
  useTitle(name);
  const board = status.boards.find((it) => it.name === name);
  const back = ["#/", "Overview"];
  if (!board) {
    return html`<${Heading} title=${name} back=${back} />
      <section class="card"><${Empty} icon="board" title="There is no board of this name" /></section>`;
  }
  const condition = boardCondition(board);
  const isHost = seesCluster() && !board.witness;
  const isHeard = condition.label !== "Offline";
  const hardware =
    board.witness ? "Witness" : `${count(board.cores, "core")} · ${size(board.memory_mib * MIB)} for guests`;
  const guests = status.guests.filter((it) => it.board === name).sort(byName);
  return html`
    <${Heading} title=${name} back=${back} subtitle=${html`<${Badge} ...${condition} /><span>${hardware}</span>`}>
      <${LabControls} name=${name} />
      ${operatesCluster() && !board.witness && html`<${BoardActions} board=${board} />`}
    <//>
    ${!isHeard && html`<${Problem}
      text="No other board can reach it. Check its power and its cable: it rejoins by itself." />`}
    ${board.alerts.map((it) => html`<${Problem} tone=${it.failure ? "bad" : "warn"} text=${it.text} />`)}
    ${board.slowed_by.map((why) => html`<${Problem} tone="warn" text="It is throttled: ${why}." />`)}
    <div class="columns">
      <div class="stack">
        ${isHost && html`<${LoadCard} title="CPU, in percent of all cores" address=${path`/boards/${name}/load`} />`}
        ${!board.witness && html`<${Card} title="Guests">
          <ul class="chips">
            ${guests.map((guest) => html`<${GuestChip} key=${guest.name} guest=${guest} />`)}
            ${guests.length === 0 && html`<li class="muted">No guests</li>`}
          </ul>
          ${isHeard && html`<${LossSummary} loss=${state.overview?.losses.find((it) => it.board === name)} />`}
        <//>`}
        ${isHost && board.answers && html`<${Log} name=${name} />`}
        ${isHost && board.storage && html`<${Volumes} name=${name} />`}
        <${RecentEvents} filter=${{ board: name }} />
      </div>
      <div class="stack">
        <${Card} title="Health">
          ${isHeard && !board.witness && html`<${BoardMeters} board=${board} />`}
          <${Facts} rows=${[
            ["Temperature", board.temperature_c == null ? "Not reported" : `${board.temperature_c} °C`],
            board.slowed_earlier_by.length > 0 && ["Throttled earlier", board.slowed_earlier_by.join("; ")],
            ["Version", board.version ?? "Not reported"],
            ["Role", board.leads ? "Leader" : board.votes ? "Voter" : "No vote"],
            !board.witness && ["Failover", board.disarmed || status.disarmed ? "Off" : "On"],
          ]} />
        <//>
        ${isHost && isHeard && html`<${Disk} board=${board} />`}
      </div>
    </div>`;
}

/** @param {{ board: Board }} props */
function BoardActions({ board: { name, drained, disarmed } }) {
  return html`
    ${disarmed
      ? html`<${Action} onClick=${() => perform("POST", "/cluster/arm", { board: name })}>Turn failover on<//>`
      : html`<${Prompt} label="Turn failover off" title="Turn failover off for ${name}?"
          onSubmit=${() => perform("POST", "/cluster/disarm", { board: name })}>
          <p>If it goes away, its guests wait for it. That suits a short reboot, or moving a cable.</p>
        <//>`}
    ${drained
      ? html`<${Action} kind="primary" onClick=${() => perform("POST", path`/boards/${name}/undrain`)}>Undrain<//>`
      : html`<${Prompt} label="Drain" icon="move" title="Drain ${name}?"
        onSubmit=${() => perform("POST", path`/boards/${name}/drain`)}>
          <p>Its guests migrate to other boards, one at a time, and none comes here until you undrain it.</p>
        <//>`}`;
}

/** @param {{ board: Board }} props */
function Disk({ board: { storage, damage } }) {
  if (!storage) return html`<${Card} title="Disk"><p class="muted">It has no disk for volumes.</p><//>`;
  const lastScrub = storage.last_scrub ? time(storage.last_scrub * 1_000) : "Not yet";
  const { io } = storage;
  const latency = (/** @type {Api<"DiskLatency">} */ it) => `${Number((it.median_us / 1_000).toPrecision(2))} ms`;
  return html`<${Card} title="Disk">
    ${io?.slow && html`<${Problem} tone="warn" text="It is much slower than the other boards' disks. Replace it." />`}
    ${storage.nearly_full && html`<${Problem} tone="warn" text="It is nearly full. Delete a snapshot or a volume." />`}
    ${!!damage?.unrepaired && html`<${Problem} text="It has damage that is not repaired. The overview says where." />`}
    <${Facts} rows=${[
      ["Format", words(storage.format)],
      ["Size", size(storage.bytes)],
      ["Used", size(storage.used_bytes)],
      ["Reserved", size(storage.reserved_bytes)],
      io?.read && ["Read latency", latency(io.read)],
      io?.write && ["Write latency", latency(io.write)],
      io?.flush && ["Flush latency", latency(io.flush)],
      io && ["Written since boot", size(io.written_bytes)],
      ["Last scrub", storage.scrub_percent == null ? lastScrub : `Running, ${storage.scrub_percent} %`],
      damage && ["Damage", damage.found ? `${damage.found} found, ${damage.repaired} repaired` : "None found"],
    ]} />
  <//>`;
}

/** @param {{ name: string }} props */
function Volumes({ name }) {
  /** @type {import("../hooks.js").Resource<Api<"VolumeList">>} */
  const list = useResource("/volumes", { everyMs: VOLUMES_REFRESH_MS });
  return html`<${Card} title="Volumes">
    ${loaded(list, ({ boards }) => {
      const volumes = boards.find((it) => it.board === name)?.volumes ?? [];
      if (volumes.length === 0) return html`<p class="muted">Its disk has no volumes.</p>`;
      return html`<${Table} label="Volumes" columns=${["Name", "Size", "Used", "Snapshots"]}>
        ${volumes.map((it) => html`<tr key=${it.name}>
          <th scope="row">${it.name}${!it.used && html` <small>no guest has it</small>`}</th>
          <td>${size(it.bytes)}</td>
          <td>${usedSize(it)}</td>
          <td>${it.snapshots?.length || "–"}</td>
        </tr>`)}
      <//>`;
    })}
  <//>`;
}

/** @param {{ name: string }} props */
function Log({ name }) {
  /** @type {import("../hooks.js").Resource<Api<"LogExcerpt">>} */
  const log = useResource(path`/boards/${name}/log`, { everyMs: LOG_REFRESH_MS });
  return html`<${Card} title="Log">
    ${loaded(log, ({ lines }) => html`<${LogText} label="Log of ${name}" text=${lines.join("\n")} />`)}
  <//>`;
}
