// Asks the server whether a guest can boot from an image, so that nobody fills in a form for one that cannot.
import { useEffect, useState } from "preact/hooks";
import { decide, ending, isFinished, startTask } from "../actions.js";
import { messageOf, path } from "../api.js";
import { size } from "../format.js";
import { html } from "../html.js";
import { state } from "../store.js";
import { Problem } from "./basics.js";

/**
 * @typedef {object} Check
 * @property {string} digest
 * @property {Api<"BootImage">} [result] Set when the image has passed.
 * @property {string} [refusal]
 */

/**
 * Checks the image `digest`. Another image, or leaving the view, cancels that.
 * @param {string | undefined} digest
 * @returns {Check | undefined}
 */
export function useBootCheck(digest) {
  const [latest, setLatest] = useState(/** @type {Check | null} */ (null));
  useEffect(() => {
    if (!digest) return;
    let isWanted = true;
    const report = (/** @type {Partial<Check>} */ outcome) => isWanted && setLatest({ digest, ...outcome });
    const started = startTask("POST", path`/images/${digest}/check`, {});
    started.then(ending).then((task) => report(outcomeOf(task)), (error) => report({ refusal: messageOf(error) }));
    return () => {
      isWanted = false;
      setLatest(null);
      started.then(cancelIfRunning, () => {});
    };
  }, [digest]);
  return digest ? (latest?.digest === digest ? latest : { digest }) : undefined;
}

/**
 * @param {Task} task
 * @returns {Partial<Check>}
 */
function outcomeOf(task) {
  if (task.state === "succeeded") return { result: /** @type {Api<"BootImage">} */ (task.result) };
  return { refusal: task.error?.trouble ?? "the check of the image has not finished: choose the image again" };
}

/** @param {number} id */
function cancelIfRunning(id) {
  const task = state.tasks.get(id);
  if (task && !isFinished(task)) decide(id, "cancel");
}

/** @param {{ check: Check }} props */
export function BootCheck({ check: { result, refusal } }) {
  if (refusal) return html`<div role="alert"><${Problem} text=${refusal} /></div>`;
  const found = result && `It holds ${result.is_iso ? "an installer" : "a disk"} of ${size(result.bytes)}.`;
  return html`<p class="muted" role="status">${found ?? "Checking that it can boot…"}</p>`;
}
