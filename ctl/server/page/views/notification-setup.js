// Adds or changes a target of notifications.
import { useState } from "preact/hooks";
import { path } from "../api.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Heading, Input, NAME_INPUT, Problem, Select, loaded, valueOf } from "../parts/basics.js";
import { PORT_INPUT, SECRET_INPUT, SettingsForm, useInitialSettings } from "../parts/settings.js";
import { state } from "../store.js";

/** @typedef {Api<"TargetSettings">} Target */

const MAX_NAME_LENGTH = 40;
const HEARTBEAT_S = { min: 10, max: 86_400, usual: 60 };

/** @type {Record<string, { label: string, hint: string }>} */
const KINDS = {
  ntfy: { label: "ntfy", hint: "A message on your phone. Subscribe to the same topic in the ntfy app." },
  slack: { label: "Slack", hint: "An incoming webhook of Slack, or of a service that takes the same JSON." },
  json: { label: "JSON webhook", hint: "Hearth's own JSON, for a program of yours." },
  mail: { label: "Mail", hint: "A mail to one or more addresses." },
  heartbeat: { label: "Heartbeat", hint: "No messages, but requests whose absence shows that this server is gone." },
};

/** @param {{ name: string }} props Empty for a new target. */
export function NotificationSetupView({ name }) {
  const title = name ? `Notifications to ${name}` : "Add a target";
  useTitle(title);
  const settings = useInitialSettings();
  return html`
    <${Heading} title=${title} back=${["#/notifications", "Notifications"]} />
    ${loaded(settings, ({ notifications, mail_relay }) => {
      const present = notifications.find((it) => it.name === name);
      if (name && !present) return html`<${Problem} text="There is no target of this name." />`;
      return html`<${TargetForm} present=${present} relay=${mail_relay} taken=${notifications.map((it) => it.name)} />`;
    })}`;
}

/** @param {{ present?: Target, relay?: string, taken: string[] }} props */
function TargetForm({ present, relay, taken }) {
  const [kind, setKind] = useState(present?.kind ?? "ntfy");
  const request = (/** @type {import("../parts/dialog.js").Fields} */ fields) => {
    const { name, url, token, interval, from, host, port, user, password } = fields;
    const to = fields.to?.split(/[\s,]+/).filter(Boolean);
    const mail = { to, from, relay: host && { host, port: Number(port), user, password } };
    return {
      address: path`/settings/notifications/${present?.name ?? name ?? ""}`,
      body: { kind, url, token, interval_s: interval && Number(interval), ...mail },
    };
  };
  // The request would replace that target.
  const refuseTaken = (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget: input }) =>
    input.setCustomValidity(taken.includes(input.value) ? "Another target has this name." : "");
  return html`<${SettingsForm} back="#/notifications" request=${request}>
    ${!present && html`<${Input} label="Name" name="name" placeholder="phone" ...${NAME_INPUT}
      maxLength=${MAX_NAME_LENGTH} onInput=${refuseTaken} />`}
    <${Select} label="Kind" value=${kind} hint=${KINDS[kind].hint}
      options=${Object.entries(KINDS).map(([id, it]) => [id, it.label])}
      onChange=${(/** @type {Event} */ event) => setKind(valueOf(event))} />
    ${kind === "mail"
      ? html`<${MailFields} present=${present} relay=${relay} />`
      : html`<${EndpointFields} present=${present} />`}
    ${kind === "heartbeat" && html`<${Input} label="Seconds between requests" name="interval" type="number" required
      min=${HEARTBEAT_S.min} max=${HEARTBEAT_S.max} defaultValue=${present?.interval_s ?? HEARTBEAT_S.usual} />`}
  <//>`;
}

/** @param {{ present?: Target, relay?: string }} props */
function MailFields({ present, relay }) {
  const isInside = !!state.overview?.is_inside;
  const [replaces, setReplaces] = useState(false);
  const asksForRelay = isInside && (!relay || replaces);
  return html`
    <${Input} label="To" name="to" required defaultValue=${present?.to.join(", ")}
      hint="Addresses, separated by commas." />
    <${Input} label="From" name="from" defaultValue=${present?.from} required=${asksForRelay}
      hint=${!asksForRelay && "Optional."} />
    ${!isInside && html`<p class="muted">The server's machine needs a sendmail that works.</p>`}
    ${relay && html`<label class="check">
      <input type="checkbox" onChange=${() => setReplaces(!replaces)} />
      <span>Replace the account at ${relay}, which all mail targets use</span>
    </label>`}
    ${asksForRelay && html`<div class="pair">
      <${Input} label="SMTP server" name="host" required spellcheck=${false} placeholder="smtp.example.org" />
      <${Input} label="Port" name="port" required defaultValue="587" ...${PORT_INPUT} />
      <${Input} label="User" name="user" required spellcheck=${false} />
      <${Input} label="Password" name="password" required ...${SECRET_INPUT} />
    </div>`}`;
}

/** @param {{ present?: Target }} props */
function EndpointFields({ present }) {
  const hasUrl = !!present && present.kind !== "mail";
  return html`
    <${Input} label="URL" name="url" type="url" required=${!hasUrl} spellcheck=${false}
      hint=${hasUrl ? "Leave it empty to keep the present one." : "It is a secret, so it is never shown again."} />
    <${Input} label="Bearer token" name="token" ...${SECRET_INPUT}
      hint=${present?.has_token ? "The present one stays, unless you enter a URL or a token." : "Optional."} />`;
}
