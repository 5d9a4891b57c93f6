// What the page knows. A change redraws it.

/**
 * @typedef {object} State
 * @property {User | null | undefined} user Undefined until it is known whether somebody is signed in.
 * @property {string} signInProblem
 * @property {"connecting" | "live" | "lost"} link The state of the stream from the server.
 * @property {number} currentAt When the status was last known to be current, in milliseconds since 1970.
 * @property {Overview | null} overview
 * @property {ClusterEvent[]} events The newest events, the oldest first.
 * @property {Map<number, Task>} tasks
 * @property {number[]} watched The tasks that the tray shows: those that this tab has started.
 * @property {string} refusal Why the last request did not even become a task.
 */

/** @type {State} */
export const state = {
  user: undefined,
  signInProblem: "",
  link: "connecting",
  currentAt: 0,
  overview: null,
  events: [],
  tasks: new Map(),
  watched: [],
  refusal: "",
};

/** @type {Set<() => void>} */
const listeners = new Set();

/** @param {Partial<State>} changes */
export function update(changes = {}) {
  Object.assign(state, changes);
  listeners.forEach((listener) => listener());
}

/**
 * @param {() => void} listener
 * @returns {() => void} A function that ends the subscription.
 */
export function subscribe(listener) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Whether what the page shows is the cluster's present state. */
export function isCurrent() {
  return state.link === "live" && !!state.overview?.status && !state.overview.unreachable;
}

/** The time of a status that is no longer current, in milliseconds since 1970. */
export function staleSince() {
  return state.overview?.unreachable?.since_unix_ms ?? state.currentAt;
}

/** Whether the user may operate the guests that the page shows. */
export function isOperator() {
  return !!state.user && state.user.role !== "viewer";
}

/** @param {Guest} guest Only an admin operates the server guest. */
export function mayOperate(guest) {
  return guest.holds_key ? isAdmin() : isOperator();
}

/** @param {Guest} guest Whatever stops the server guest could end this page, and is left to the commands. */
export function mayStop(guest) {
  return isOperator() && !guest.holds_key;
}

/** Whether the user's token is for the whole cluster, rather than for some guests. */
export function seesCluster() {
  return state.user?.guests.length === 0;
}

export function operatesCluster() {
  return isOperator() && seesCluster();
}

/** Whether this server keeps the schedule of backups and sends notifications, which `hearth web` does not. */
export function hasDuties() {
  return !!state.overview?.has_duties;
}

export function isAdmin() {
  return state.user?.role === "admin";
}
