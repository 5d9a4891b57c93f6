// Hooks that several views share.
import { useEffect, useState } from "preact/hooks";
import { get, messageOf } from "./api.js";
import { isFinished } from "./actions.js";
import { state } from "./store.js";

const RETRY_MS = 2_000;

/**
 * An answer of the API: `data` once it has come, or `error` instead if the last attempt has failed.
 * @template T
 * @typedef {{ data?: T, error?: string }} Resource
 */

/**
 * Fetches an answer, and again whenever `revision` changes, the server is back, or `everyMs` have passed.
 * @param {string | null} address Null fetches nothing.
 * @param {{ revision?: unknown, everyMs?: number }} [options]
 * @returns {Resource<any>}
 */
export function useResource(address, { revision, everyMs } = {}) {
  const [result, setResult] = useState(/** @type {Resource<any> & { address?: string }} */ ({}));
  const isReachable = state.link === "live" && !state.overview?.unreachable;
  useEffect(() => {
    if (address === null) return;
    const controller = new AbortController();
    let timer = 0;
    const load = async () => {
      const next = await get(address, controller.signal).then(
        (data) => ({ data }),
        (error) => ({ error: messageOf(error) }),
      );
      if (controller.signal.aborted) return;
      // An error replaces the view, which would close its dialog and lose what was typed.
      const keepsData = "error" in next && !!document.querySelector("dialog[open]");
      setResult((last) => (keepsData && last.data && last.address === address ? last : { address, ...next }));
      if (everyMs || keepsData) schedule();
    };
    // A hidden tab asks the boards nothing.
    const schedule = () => {
      timer = setTimeout(() => (document.hidden ? schedule() : load()), everyMs ?? RETRY_MS);
    };
    load();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [address, revision, everyMs, isReachable]);
  return result.address === address ? result : {};
}

/** A revision for what tasks change: it differs whenever one has ended. */
export function taskRevision() {
  return [...state.tasks.values()].filter(isFinished).length;
}

/** @param {string} title */
export function useTitle(title) {
  const cluster = state.overview?.cluster;
  useEffect(() => {
    document.title = [title, cluster, "Hearth"].filter(Boolean).join(" · ");
  }, [title, cluster]);
}
