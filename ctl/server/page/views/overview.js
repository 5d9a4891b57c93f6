// Whether all is well, where the guests are, and what the loss of each board would cost.
import { useLayoutEffect, useRef } from "preact/hooks";
import { MIB, boardCondition, byName, count, isBackupFresh, isPaused, runs, size } from "../format.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Advised } from "../parts/advice.js";
import { Badge, Heading, boardLink } from "../parts/basics.js";
import { BoardMeters, GuestChip, LabControls, LossSummary } from "../parts/board.js";
import { RecentEvents } from "../parts/events.js";
import { Icon } from "../parts/icons.js";
import { isCurrent, state } from "../store.js";
import { NewGuestButton } from "./guests.js";
import { FailingTargets } from "./notifications.js";
import { TokenReminder } from "./tokens.js";

const MAX_TROUBLES = 5;
const MOVE_MS = 700;

/**
 * What to do about the troubles whose sentences do not say it.
 * @type {Partial<Record<Api<"TroubleId">, string>>}
 */
const HINTS = {
  not_founded: "Switch on every board and witness.",
  quorum_at_risk: "Bring the missing board back before you take another one away.",
  board_silent: "It rejoins by itself once it is back.",
  board_joining: "This takes a few seconds.",
  no_lease: "Check its cable and the switch.",
  link_fault: "Check the cables and the switch.",
  failing_over: "The cluster does this by itself.",
  service_down: "See its back ends under Services.",
};

/** @param {{ status: ClusterStatus }} props */
export function OverviewView({ status }) {
  useTitle("Overview");
  const guests = [...status.guests].sort(byName);
  const homeless = guests.filter((guest) => !guest.board);
  const area = useMovingChips(guests.map((guest) => `${guest.name}@${guest.board}`).join());
  return html`
    <${Heading} title="Overview"><${NewGuestButton} /><//>
    <${TokenReminder} />
    <${Health} status=${status} />
    <${FailingTargets} />
    <${Totals} status=${status} />
    <div ref=${area} class="stack">
      <h2 class="hidden-text">Boards</h2>
      <div class="boards">
        ${status.boards.map((board) => html`<${BoardCard} key=${board.name} board=${board} guests=${guests} />`)}
      </div>
      ${homeless.length > 0 && html`<section class="card shelf">
        <h2>On no board</h2>
        <ul class="chips">${homeless.map((guest) => html`<${GuestChip} key=${guest.name} guest=${guest} />`)}</ul>
      </section>`}
    </div>
    <${RecentEvents} />`;
}

/**
 * Whether the cluster and all its guests would survive the loss of a board, as a sentence.
 * @param {ClusterStatus} status
 */
function margin(status) {
  if (!status.quorum.survives_one_more_loss) return "The cluster has no board to spare.";
  const costly = (state.overview?.losses ?? []).filter((loss) => loss.guests.some((it) => it.outcome === "waits"));
  if (costly.length === 0) return "The cluster can lose any one board.";
  const boards = costly.length === 1 ? costly[0].board : `one of ${costly.length} boards`;
  return `The loss of ${boards} would leave a guest down.`;
}

/** @param {{ status: ClusterStatus }} props */
function Health({ status }) {
  const { troubles, trouble_details = [], advice, in_the_clear = [] } = status;
  const notes = [...status.notes, ...in_the_clear.filter((text) => !troubles.includes(text))];
  const rows = trouble_details.map(({ id, text, advice }) => {
    const hint = HINTS[id];
    return html`<li><${Advised} text=${text} advice=${advice} />${hint && html`<small>${hint}</small>`}</li>`;
  });
  const isGrave = !status.leader || status.guests.some((it) => it.wanted === "running" && (!it.board || isPaused(it)));
  const subject = troubles.length ? count(troubles.length, "thing needs", "things need") : "Another guest needs";
  /** @type {[Tone, import("../parts/icons.js").IconName, string]} */
  const [tone, icon, title] = !isCurrent()
    ? ["idle", "unknown", "The present state is unknown"]
    : status.well
      ? ["good", "check", "All is well"]
      : [isGrave ? "bad" : "warn", "alert", `${subject} attention`];
  return html`<section class="card health ${tone}">
    <span class="emblem"><${Icon} name=${icon} /></span>
    <div>
      <h2 aria-live="polite">${title}</h2>
      ${!isCurrent() && html`<p class="muted">What follows is the last state that was seen.</p>`}
      ${isCurrent() && status.well && html`<p class="muted">
        Every guest that should run does, with all its copies. ${margin(status)}
      </p>`}
      ${rows.length > 0 && html`<ul class="troubles">${rows.slice(0, MAX_TROUBLES)}</ul>`}
      ${rows.length > MAX_TROUBLES && html`<details>
        <summary>${rows.length - MAX_TROUBLES} more</summary>
        <ul class="troubles">${rows.slice(MAX_TROUBLES)}</ul>
      </details>`}
      ${notes.length > 0 && html`<details>
        <summary>${count(notes.length, "note")}</summary>
        <ul class="steps">${notes.map((text) => html`<li><${Advised} text=${text} advice=${advice} /></li>`)}</ul>
      </details>`}
    </div>
  </section>`;
}

/** @param {{ status: ClusterStatus }} props */
function Totals({ status }) {
  const hosts = status.boards.filter((board) => !board.witness);
  const joined = hosts.filter((board) => board.state === "in" && board.life);
  const usable = joined.filter((board) => !board.drained);
  const sum = (/** @type {(board: Board) => number} */ of) => usable.reduce((total, board) => total + of(board), 0);
  const disk = sum((board) => board.storage?.bytes ?? 0);
  // A group's members, trial restores and the server guest never have backups.
  const own = status.guests.filter((it) => !it.group && it.manager !== "trial" && !it.holds_key);
  const tiles = [
    ["Guests running", status.guests.filter(runs).length, `of ${status.guests.length}`],
    ["Boards online", joined.length, `of ${hosts.length}`],
    ["Free memory", size(sum((it) => it.memory_free_mib) * MIB), `of ${size(sum((it) => it.memory_mib) * MIB)}`],
    ["Free disk", disk ? size(sum((it) => it.storage?.free_bytes ?? 0)) : "–", disk ? `of ${size(disk)}` : ""],
    ["Fresh backups", own.filter((it) => isBackupFresh(it.last_backup)).length, `of ${count(own.length, "guest")}`],
  ];
  return html`<dl class="totals">
    ${tiles.map(([name, value, whole]) =>
      html`<div class="card"><dt>${name}</dt><dd>${value} <small>${whole}</small></dd></div>`)}
  </dl>`;
}

/** @param {{ board: Board, guests: Guest[] }} props */
function BoardCard({ board, guests }) {
  const condition = boardCondition(board);
  const isOffline = condition.label === "Offline";
  const own = guests.filter((guest) => guest.board === board.name);
  const arriving = guests.filter((guest) => guest.moves_to === board.name);
  const temperature = board.temperature_c && `${Math.round(board.temperature_c)} °C`;
  const roles = [board.witness && "witness", board.leads && "leader", temperature];
  return html`<section class="card board ${isOffline ? "offline" : ""}" data-board=${board.name}>
    <header>
      <h3><${Icon} name="board" />${boardLink(board.name)}</h3>
      <small>${roles.filter(Boolean).join(" · ")}</small>
      <${Badge} ...${condition} />
    </header>
    ${isOffline && html`<p class="muted">No other board can reach it.</p>`}
    ${!isOffline && !board.witness && html`<${BoardMeters} board=${board} />`}
    <ul class="chips">
      ${own.map((guest) => html`<${GuestChip} key=${guest.name} guest=${guest} />`)}
      ${arriving.map((guest) => html`<${GuestChip} key=${`to ${guest.name}`} guest=${guest} isArriving />`)}
      ${own.length + arriving.length === 0 && !board.witness && !isOffline && html`<li class="muted">No guests</li>`}
    </ul>
    ${!isOffline && html`<${LossSummary} loss=${state.overview?.losses.find((it) => it.board === board.name)} />`}
    <${LabControls} name=${board.name} />
  </section>`;
}

/**
 * Has a guest's chip glide to its new board.
 * @param {string} placement Differs whenever a guest has moved.
 */
function useMovingChips(placement) {
  const area = useRef(/** @type {HTMLElement | null} */ (null));
  const before = useRef(/** @type {Map<string, { x: number, y: number, home: Element | null }>} */ (new Map()));
  useLayoutEffect(() => {
    if (!area.current || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
    const origin = area.current.getBoundingClientRect();
    const chips = /** @type {NodeListOf<HTMLElement>} */ (area.current.querySelectorAll("[data-guest]"));
    // All positions are read before any animation starts, so that the page is laid out once.
    const placed = [...chips].map((chip) => {
      const { x, y } = chip.getBoundingClientRect();
      return { chip, name: chip.dataset.guest ?? "", x: x - origin.x, y: y - origin.y, home: chip.closest("section") };
    });
    for (const { chip, name, x, y, home } of placed) {
      const old = before.current.get(name);
      if (old && old.home !== home) {
        const transform = [`translate(${old.x - x}px, ${old.y - y}px)`, "none"];
        chip.animate({ transform }, { duration: MOVE_MS, easing: "ease-in-out" });
      }
    }
    before.current = new Map(placed.map((it) => [it.name, it]));
  }, [placement]);
  return area;
}
