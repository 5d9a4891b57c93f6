// Starts, confirms and cancels tasks. Their progress comes by the stream.
import { ApiError, messageOf, path, send } from "./api.js";
import { state, subscribe, update } from "./store.js";

/** How long the tray shows a task that has ended as its user wanted. */
const LINGER_MS = 6_000;

/** @param {Task} task */
export function isFinished(task) {
  return task.state !== "running" && task.state !== "awaiting_confirmation";
}

/**
 * Starts a task.
 * @param {string} method
 * @param {string} address
 * @param {unknown} [body]
 * @returns {Promise<number>} Its number.
 * @throws {ApiError} It was not started.
 */
export async function startTask(method, address, body) {
  // A browser may repeat a request by itself when a connection breaks.
  const headers = { "idempotency-key": crypto.getRandomValues(new Uint32Array(4)).join("-") };
  try {
    /** @type {Task} */
    const task = await (await send(method, `${address}?timeout=0`, { body, headers })).json();
    // The stream may have brought a newer state already.
    if (!state.tasks.has(task.id)) update({ tasks: state.tasks.set(task.id, task) });
    return task.id;
  } catch (error) {
    if (error instanceof ApiError && error.task) return error.task;
    throw error;
  }
}

/**
 * Starts a task, shows it in the tray, and asks for a confirmation if it needs one.
 * @param {string} method
 * @param {string} address
 * @param {unknown} [body]
 * @returns {Promise<boolean>} Whether it has succeeded.
 */
export async function perform(method, address, body) {
  try {
    return await watch(await startTask(method, address, body));
  } catch (error) {
    update({ refusal: messageOf(error) });
    return false;
  }
}

/**
 * Shows a task in the tray. One that has failed stays until it is dismissed.
 * @param {number} id
 * @returns {Promise<boolean>} Whether it has succeeded.
 */
export async function watch(id) {
  update({ watched: [...state.watched.filter((it) => it !== id), id], refusal: "" });
  const task = await ending(id);
  if (task.state === "succeeded" || task.state === "cancelled") setTimeout(() => dismiss(id), LINGER_MS);
  if (task.state === "cancelled" && !task.result) dismiss(id);
  return task.state === "succeeded";
}

/**
 * @param {number} id
 * @returns {Promise<Task>} The task, once it has ended.
 */
export function ending(id) {
  return new Promise((resolve) => {
    const check = () => {
      const task = state.tasks.get(id);
      if (task && isFinished(task)) {
        unsubscribe();
        resolve(task);
      }
    };
    const unsubscribe = subscribe(check);
    check();
  });
}

/** @param {number} id */
export function dismiss(id) {
  update({ watched: state.watched.filter((it) => it !== id) });
}

/**
 * @param {number} id
 * @param {"confirm" | "cancel"} decision
 */
export async function decide(id, decision) {
  try {
    await send("POST", path`/tasks/${id}/${decision}?timeout=0`);
  } catch (error) {
    // The failure of the task itself shows in the task.
    if (!(error instanceof ApiError && error.task)) update({ refusal: messageOf(error) });
  }
}
