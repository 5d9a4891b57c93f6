// Signs in, and keeps the store up to date from the server's stream.
import { ApiError, get, messageOf, messages, send, session } from "./api.js";
import { isCurrent, staleSince, state, update } from "./store.js";

/** The server sends a ping every two seconds. After this long without anything, it counts as lost. */
const SILENCE_MS = 7_000;
const RETRY_MS = 1_000;
/** A browser has six connections for all its tabs, so a tab that stays hidden for this long gives its stream up. */
const HIDDEN_MS = 30_000;
const KEPT_EVENTS = 50;

/** Ends the present stream. */
let stream = new AbortController();

/** Signs in by the link in the address, or else by the session of an earlier visit. */
export async function start() {
  const code = /^#login=(.+)/.exec(location.hash)?.[1];
  if (code) {
    history.replaceState(null, "", "/#/");
    const refusal = "This link has been used, or has expired. `hearth web` or `hearth server link` makes a new one.";
    if (await signIn(code, refusal)) return;
  }
  if (session.get()) follow();
  else update({ user: null });
}

/**
 * @param {string} token
 * @param {string} ifInvalid What to tell the user if the server does not know it.
 * @returns {Promise<boolean>} Whether it has worked.
 */
export async function signIn(token, ifInvalid) {
  try {
    /** @type {Api<"Session">} */
    const answer = await (await send("POST", "/session", { body: { token } })).json();
    session.set(answer.session);
    update({ user: answer.user, signInProblem: "", link: "connecting" });
    follow();
    return true;
  } catch (error) {
    update({ signInProblem: isUnauthorized(error) ? ifInvalid : messageOf(error) });
    return false;
  }
}

export async function signOut() {
  // If the server is away, the session ends there when it expires.
  await send("DELETE", "/session").catch(() => {});
  forget("");
}

/** @param {string} signInProblem */
function forget(signInProblem) {
  stream.abort();
  session.clear();
  update({ user: null, signInProblem, overview: null, events: [], tasks: new Map(), watched: [], refusal: "" });
}

/** @param {unknown} error */
function isUnauthorized(error) {
  return error instanceof ApiError && error.status === 401;
}

/** Reads the stream, and opens it again whenever it breaks, until another call or signing out ends that. */
async function follow() {
  stream.abort();
  const { signal } = (stream = new AbortController());
  while (!signal.aborted) {
    try {
      await read(signal);
    } catch (error) {
      if (isUnauthorized(error) && !signal.aborted) {
        return forget(state.signInProblem || "Your session has ended. Sign in again.");
      }
    }
    if (!signal.aborted) update({ link: "lost" });
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** @param {AbortSignal} outer */
async function read(outer) {
  const attempt = new AbortController();
  const { signal } = attempt;
  const abort = () => attempt.abort();
  outer.addEventListener("abort", abort, { signal });
  let watchdog = setTimeout(abort, SILENCE_MS);
  try {
    // The lists are fetched after the stream has opened, so that nothing falls between them.
    const response = await send("GET", "/stream", { signal });
    /** @type {[User, Api<"Events">, Api<"TaskList">]} */
    const [user, { events }, { tasks }] = await Promise.all([
      get("/session", signal),
      get(`/events?limit=${KEPT_EVENTS}`, signal),
      get("/tasks", signal),
    ]);
    update({ user, events, signInProblem: "", tasks: new Map(tasks.map((task) => [task.id, task])) });
    for await (const { event, data } of messages(response)) {
      clearTimeout(watchdog);
      watchdog = setTimeout(abort, SILENCE_MS);
      receive(event, data);
      if (isCurrent()) state.currentAt = Date.now();
    }
  } finally {
    clearTimeout(watchdog);
    abort();
  }
}

/**
 * @param {string} kind
 * @param {any} data
 */
function receive(kind, data) {
  if (kind === "overview") {
    receiveOverview(data);
  } else if (kind === "task") {
    update({ tasks: state.tasks.set(data.id, data) });
  } else if (kind === "event" && data.id > (state.events.at(-1)?.id ?? 0)) {
    update({ events: [...state.events, data].slice(-KEPT_EVENTS) });
  }
}

/**
 * A server that has just started has no status yet. The last one stays, since its views would otherwise be rebuilt:
 * forms would lose what was typed, and that of the backups would show another password.
 * @param {Overview} overview
 */
function receiveOverview(overview) {
  if (overview.status || !state.overview?.status) {
    update({ overview, link: "live" });
  } else if (overview.unreachable) {
    const unreachable = { ...overview.unreachable, since_unix_ms: staleSince() };
    update({ overview: { ...state.overview, unreachable }, link: "live" });
  } else {
    update({ link: "connecting" });
  }
}

let hiding = 0;
document.addEventListener("visibilitychange", () => {
  clearTimeout(hiding);
  if (document.hidden) {
    hiding = setTimeout(() => {
      stream.abort();
      update({ link: "connecting" });
    }, HIDDEN_MS);
  } else if (stream.signal.aborted && session.get()) {
    follow();
  }
});
