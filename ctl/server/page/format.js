// Numbers, times and states in words.

export const MIB = 2 ** 20;
const SIZE_UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB"];

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), SIZE_UNITS.length - 1);
  const amount = bytes / 1024 ** power;
  return `${Number(amount.toFixed(amount < 100 ? 1 : 0))}\u00a0${SIZE_UNITS[power]}`;
}

/** @param {{ used_bytes?: number | null, estimated?: boolean }} volume */
export function usedSize({ used_bytes, estimated }) {
  return used_bytes == null ? "–" : `${estimated ? "about " : ""}${size(used_bytes)}`;
}

/** @param {number | null | undefined} value */
export function percent(value) {
  return value == null ? "–" : `${Math.round(value)}\u00a0%`;
}

/**
 * @param {number} amount
 * @param {string} one
 */
export function count(amount, one, several = `${one}s`) {
  return `${amount} ${amount === 1 ? one : several}`;
}

const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const CALENDAR = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

/**
 * The local time, with the date unless that is today's.
 * @param {number} unixMs
 */
export function time(unixMs) {
  const date = new Date(unixMs);
  return (date.toDateString() === new Date().toDateString() ? CLOCK : CALENDAR).format(date);
}

/** @param {string[]} names */
export function listed(names) {
  return new Intl.ListFormat("en").format(names);
}

/** @param {{ name: string }} a @param {{ name: string }} b */
export function byName(a, b) {
  return NAME_ORDER.compare(a.name, b.name);
}
const NAME_ORDER = new Intl.Collator("en", { numeric: true });

/** @typedef {{ label: string, tone: Tone }} Condition */

/**
 * Whether a guest is frozen, because its board is absent or reaches no quorum.
 * @param {Guest} guest
 */
export function isPaused(guest) {
  const isCutOff = ["board_silent", "no_leader", "unplaceable", "awaiting_volumes"].includes(guest.trouble_id ?? "");
  return isCutOff && guest.phase_id !== "unowned";
}

/** @param {Guest} guest */
export function runs(guest) {
  return guest.phase_id === "running" && !isPaused(guest);
}

/**
 * @param {Guest} guest
 * @returns {Condition}
 */
export function guestCondition(guest) {
  if (guest.trouble_id === "failing_over") return { label: "Failing over", tone: "bad" };
  if (isPaused(guest)) return { label: "Paused", tone: "bad" };
  if (guest.moves_to) return { label: "Migrating", tone: "busy" };
  if (guest.suspended) return { label: "Suspended", tone: "idle" };
  if (guest.phase_id === "starting") return { label: "Starting", tone: "busy" };
  if (guest.phase_id === "leaving") return { label: "Stopping", tone: "busy" };
  if (["kernel_panic", "firmware_crash"].includes(guest.symptom_id ?? "")) return { label: "Dead", tone: "bad" };
  if (guest.symptom) return { label: "Unresponsive", tone: "warn" };
  if (guest.phase_id === "running") return { label: "Running", tone: guest.trouble ? "warn" : "good" };
  return guest.wanted === "stopped" ? { label: "Stopped", tone: "idle" } : { label: "Waiting", tone: "bad" };
}

/**
 * @param {Board} board
 * @returns {Condition}
 */
export function boardCondition(board) {
  if (!board.answers && !board.life) return { label: "Offline", tone: "bad" };
  if (board.state === "out" || board.rebooted) return { label: "Joining", tone: "busy" };
  if (board.leaseless_ms > 0 && !board.witness) return { label: "No lease", tone: "bad" };
  if (board.drained) return { label: board.guests.length ? "Draining" : "Drained", tone: "warn" };
  if (board.disarmed) return { label: "Disarmed", tone: "warn" };
  const isAiling = board.alerts.some((it) => it.failure) || board.damage?.unrepaired || board.slowed_by.length;
  return isAiling ? { label: "Degraded", tone: "warn" } : { label: "Online", tone: "good" };
}

/**
 * @param {Api<"LastBackup">} last
 * @returns {Condition}
 */
export function backupCondition(last) {
  if (last.overdue) return { label: "Overdue", tone: "bad" };
  if (!last.time) return { label: "None yet", tone: "warn" };
  return isBackupFresh(last) ? { label: "Fresh", tone: "good" } : { label: "Not scheduled", tone: "idle" };
}

/**
 * A backup without a schedule is never overdue, so its age decides.
 * @param {Api<"LastBackup"> | null | undefined} last
 */
export function isBackupFresh(last) {
  if (!last?.time || last.overdue) return false;
  return (last.schedule ?? "manual") !== "manual" || Date.now() / 1_000 - last.time < UNSCHEDULED_FRESH_S;
}
/** As long as a nightly backup is not overdue. */
const UNSCHEDULED_FRESH_S = 36 * 3_600;

/**
 * A guest's addresses without repeats. `claimed` marks those that only its own agent reports.
 * @param {Guest} guest
 */
export function addressesOf(guest) {
  const known = new Set(guest.addresses.map((it) => it.address));
  const all = new Set([...known, ...guest.agent_addresses.map((it) => it.address)]);
  const useful = [...all].filter((it) => !/^(fe80:|127\.|::1$)/.test(it));
  return useful.map((address) => ({ address, claimed: !known.has(address) }));
}

/**
 * Turns an identifier such as `no_backend` into words.
 * @param {string} id
 */
export function words(id) {
  return id.charAt(0).toUpperCase() + id.slice(1).replaceAll("_", " ");
}

/**
 * Whether a file on the server may be a disk. A saved guest and a difference between snapshots are none.
 * @param {string} name
 */
export function isDisk(name) {
  return !/\.(hearth|diff)$/.test(name);
}
