// What the overview and a board's own view both show of it.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { MIB, count, guestCondition, listed, percent, size } from "../format.js";
import { html } from "../html.js";
import { operatesCluster, state } from "../store.js";
import { Meter } from "./basics.js";
import { Icon } from "./icons.js";

/** More guests than this are counted instead of named. */
const MAX_NAMED = 2;

/** @type {[Api<"FailoverOutcome">, string, string][]} */
const OUTCOMES = [
  ["waits", "stays down", "stay down"],
  ["reboots", "reboots elsewhere", "reboot elsewhere"],
  ["resumes_earlier", "resumes from seconds ago", "resume from seconds ago"],
  ["resumes", "keeps running", "keep running"],
];

/** @param {{ board: Board }} props */
export function BoardMeters({ board }) {
  const { busy_percent, memory_mib, memory_free_mib, storage } = board;
  return html`<div class="meters">
    <${Meter} label="CPU" share=${(busy_percent ?? 0) / 100} text=${percent(busy_percent)} />
    <${Meter} label="Memory" share=${1 - memory_free_mib / (memory_mib || 1)}
      text="${size(memory_free_mib * MIB)} free" />
    ${storage && html`<${Meter} label="Disk" share=${1 - storage.free_bytes / (storage.bytes || 1)}
      text="${size(storage.free_bytes)} free" />`}
  </div>`;
}

/** @param {{ guest: Guest, isArriving?: boolean }} props */
export function GuestChip({ guest, isArriving = false }) {
  const { label, tone } = guestCondition(guest);
  const note = isArriving ? "arriving" : guest.moves_to ? `→ ${guest.moves_to}` : label.toLowerCase();
  const isPlain = tone === "good" || label === "Stopped";
  return html`<li>
    <a class="chip ${tone} ${isArriving ? "arriving" : ""}" href=${path`#/guests/${guest.name}`}
      data-guest=${isArriving ? undefined : guest.name} title=${guest.trouble ?? label}>
      <span class="dot" />${guest.name}
      ${guest.protection.ready && html`<${Icon} name="shield" /><span class="hidden-text">protected</span>`}
      <small class=${isPlain ? "hidden-text" : ""}>${label === "Running" && !isPlain ? "at risk" : note}</small>
    </a>
  </li>`;
}

/**
 * What the loss of a board would cost, in one line.
 * @param {{ loss: BoardLoss | undefined }} props
 */
export function LossSummary({ loss }) {
  if (!loss) return null;
  const clauses = OUTCOMES.flatMap(([outcome, one, several]) => {
    const names = loss.guests.filter((it) => it.outcome === outcome).map((it) => it.guest);
    const subject = names.length > MAX_NAMED ? count(names.length, "guest") : listed(names);
    return names.length ? `${subject} ${names.length === 1 ? one : several}` : [];
  });
  const isCostly = loss.stops_cluster || loss.guests.some((it) => it.outcome === "waits");
  const text = loss.stops_cluster ? "the whole cluster stops" : clauses.join("; ") || "no guest is affected";
  return html`<p class="loss ${isCostly ? "warn" : "idle"}"><span>If it is lost:</span> ${text}</p>`;
}

/**
 * The plug and cable of an emulated board. They work while the cluster is out of reach, since they may bring it back.
 * @param {{ name: string }} props
 */
export function LabControls({ name }) {
  const board = state.overview?.lab?.find((it) => it.name === name);
  if (!board || !operatesCluster()) return null;
  /** @param {string} action @param {string} label @param {"plug" | "cable"} icon @param {boolean} isRepair */
  const button = (action, label, icon, isRepair) => html`<button type="button"
    class="small ${isRepair ? "primary" : ""}"
    aria-label="${label}: ${name}" disabled=${state.link !== "live"}
    onClick=${() => perform("POST", path`/lab/${name}/${action}`)}><${Icon} name=${icon} />${label}</button>`;
  return html`<div class="buttons lab">
    ${board.powered ? button("kill", "Pull plug", "plug", false) : button("restart", "Plug in", "plug", true)}
    ${board.cut ? button("heal", "Reconnect", "cable", true) : button("cut", "Cut cable", "cable", false)}
  </div>`;
}
