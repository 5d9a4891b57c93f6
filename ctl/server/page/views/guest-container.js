// What only a container guest has: its image and health, its update, its log and its own settings.
import { useEffect, useState } from "preact/hooks";
import { perform } from "../actions.js";
import { get, messageOf, path } from "../api.js";
import { taskRevision, useResource } from "../hooks.js";
import { html } from "../html.js";
import { Badge, Card, Facts, Problem, loaded } from "../parts/basics.js";
import { ContainerFields, UpdateButton, containerChange } from "../parts/container.js";
import { Prompt } from "../parts/dialog.js";
import { LogText, withoutControls } from "../parts/log.js";
import { isAdmin, mayStop, operatesCluster } from "../store.js";
import { Projects } from "./guest-compose.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */

const STATUS_REFRESH_MS = 5_000;
const LOG_REFRESH_MS = 1_000;
/** The log of a container that does not run is read from its volume. */
const ENDED_LOG_REFRESH_MS = 5_000;
const FIRST_LOG_LINES = 500;
const KEPT_LOG_CHARACTERS = 256 * 1_024;
const SHORT_DIGEST_LENGTH = "sha256:".length + 12;

/** @type {Record<string, Tone>} */
const HEALTH_TONES = { starting: "busy", healthy: "good", unhealthy: "bad" };

/** @param {{ guest: Guest }} props */
export function ContainerSummary({ guest }) {
  /** @type {import("../hooks.js").Resource<Api<"ContainerStatus">>} */
  const status = useResource(path`/guests/${guest.name}/container`, {
    revision: [taskRevision(), guest.epoch, guest.phase_id].join(),
    everyMs: STATUS_REFRESH_MS,
  });
  const mayUpdate = mayStop(guest) && operatesCluster() && !guest.group && (guest.manager !== "file" || isAdmin());
  const isCompose = !!status.data?.compose;
  const tools = mayUpdate && html`<${UpdateButton} name=${guest.name} isCompose=${isCompose} />`;
  return html`${isCompose && html`<${Projects} guest=${guest} mayUpdate=${mayUpdate} />`}
  <${Card} title=${isCompose ? "Engine" : "Container"} tools=${tools}>
    ${loaded(status, ({ image, digest, health, health_output, volumes, used_percent, ended }) => html`
      <${Facts} rows=${[
        ["Image", image ? html`<code>${image}</code>` : "–"],
        !!digest && ["Digest", html`<code title=${digest}>${digest.slice(0, SHORT_DIGEST_LENGTH)}</code>`],
        health && ["Health", html`<${Badge} label=${health} tone=${HEALTH_TONES[health] ?? "idle"} />`],
        volumes.length > 0 && !isCompose && ["Kept paths", listOf(volumes)],
        used_percent != null && ["Data volume", `${used_percent} % full`],
        ended?.exit_code != null && ["Last exit code", ended.exit_code],
      ]} />
      ${health === "unhealthy" && health_output && html`<${LogText} label="Health check" text=${health_output} />`}`)}
  <//>`;
}

/** @param {{ guest: Guest }} props */
export function GuestLogs({ guest }) {
  const { text, problem } = useLog(guest.name);
  return html`<${Card} title="Logs">
    ${problem && html`<${Problem} tone="warn" text=${problem} />`}
    ${(text !== undefined || !problem) && loaded({ data: text }, (all) =>
      html`<${LogText} kind="tall" label="Log of ${guest.name}" text=${withoutControls(all)} />`)}
  <//>`;
}

/**
 * Follows a container's log. What has been read stays while the guest is out of reach.
 * @param {string} name
 */
function useLog(name) {
  const [log, setLog] = useState(/** @type {{ text?: string, problem?: string }} */ ({}));
  useEffect(() => {
    const controller = new AbortController();
    const follow = async () => {
      let text, offset;
      while (!controller.signal.aborted) {
        try {
          if (!document.hidden) {
            const query = offset == null ? `tail=${FIRST_LOG_LINES}` : `offset=${offset}`;
            /** @type {Api<"ContainerLog">} */
            const page = await get(path`/guests/${name}/logs?` + query, controller.signal);
            // A container that has ended has no offset.
            const isContinued = offset != null && page.offset != null;
            text = `${isContinued ? text : ""}${page.text}`.slice(-KEPT_LOG_CHARACTERS);
            offset = page.offset;
            setLog({ text, problem: page.notices.join("; ") });
          }
        } catch (error) {
          setLog({ text, problem: messageOf(error) });
        }
        const pauseMs = text && offset == null ? ENDED_LOG_REFRESH_MS : LOG_REFRESH_MS;
        await new Promise((resolve) => setTimeout(resolve, pauseMs));
      }
    };
    follow();
    return () => controller.abort();
  }, [name]);
  return log;
}

/** @param {{ name: string, container: Api<"ContainerSettings">, mayChange: boolean }} props */
export function ContainerSettings({ name, container, mayChange }) {
  const change = (/** @type {Fields} */ fields) =>
    perform("POST", path`/guests/${name}/settings`, { settings: { container: containerChange(fields, container) } });
  const tools = html`<${Prompt} label="Edit container" title="Container of ${name}" verb="Save" onSubmit=${change}>
    <p>A running guest gets these at its next start.</p>
    <${ContainerFields} present=${container} />
  <//>`;
  const { env, secrets, volumes, shares = {}, files = [], entrypoint, command, user } = container;
  return html`<${Card} title="Container" tools=${mayChange && tools}>
    <${Facts} rows=${[
      ["Variables", listOf(Object.entries(env).map((it) => it.join("=")))],
      ["Secrets", listOf(secrets)],
      ["Further kept paths", listOf(volumes)],
      ["Shares", listOf(Object.entries(shares).map((it) => it.join("=")))],
      files.length > 0 && ["Supplied files", listOf(files)],
      entrypoint && ["Entrypoint", html`<code>${entrypoint.join(" ")}</code>`],
      command && ["Command", html`<code>${command.join(" ")}</code>`],
      !!user && ["User", user],
    ]} />
  <//>`;
}

/** @param {string[]} items */
function listOf(items) {
  return items.length ? items.map((it) => html`<div key=${it}><code>${it}</code></div>`) : "None";
}
