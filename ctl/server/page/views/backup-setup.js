// Sets up backups.
//
// A new repository's password is made here, and shown before it is sent. So the server never has to reveal a secret,
// and a broken connection cannot leave a repository whose password nobody has seen.
import { useState } from "preact/hooks";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Copyable, Heading, Input, NAME_INPUT, Problem, Select, Sentence, loaded, valueOf } from "../parts/basics.js";
import { PORT_INPUT, SECRET_INPUT, SettingsForm, useInitialSettings } from "../parts/settings.js";
import { hasDuties, isAdmin, state } from "../store.js";

/** @typedef {import("../parts/dialog.js").Fields} Fields */
/** @typedef {Api<"BackupSettings"> | null | undefined} Present */

/** Each of these 32 carries five bits, and none can be misread as another. */
const ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz";
const PASSWORD_GROUPS = 6;
const GROUP_LENGTH = 5;
const MAX_KEPT = 10_000;

const KEEP_IT = "This password is shown only now. Without it nobody can read the backups, so keep it somewhere " +
  "other than this server, such as in a password manager.";

const PLACES = [
  ["folder", "A folder on this server"],
  ["sftp", "A NAS or another host, by SFTP"],
  ["s3", "An S3 bucket"],
  ["rest", "A restic REST server"],
];
const TRIALS = [["daily", "Every day"], ["weekly", "Every week"], ["monthly", "Every month"], ["never", "Never"]];
const DEFAULTS = { schedule: "03:00", trial: "weekly", keep_last: 3, keep_daily: 7, keep_weekly: 4, keep_monthly: 6 };
const RETENTION = /** @type {const} */ ([
  ["keep_last", "Newest", 1],
  ["keep_daily", "Daily", 0],
  ["keep_weekly", "Weekly", 0],
  ["keep_monthly", "Monthly", 0],
]);

export function SetUpBackups() {
  return isAdmin() && html`<a class="button primary" href="#/data/setup">Set up backups</a>`;
}

/**
 * A schedule of the configuration, unless this server does not keep it.
 * @param {{ text: string }} props
 */
export function Schedule({ text }) {
  if (text === "manual") return "only on request";
  return hasDuties() ? text : html`<${Sentence} text=${"none here: only `hearth serve` or cron keeps a schedule"} />`;
}

export function BackupSetupView() {
  useTitle("Set up backups");
  const settings = useInitialSettings();
  return html`
    <${Heading} title="Set up backups" back=${["#/data", "Data"]} />
    ${loaded(settings, ({ backup, ssh_key }) => html`<${BackupForm} present=${backup} sshKey=${ssh_key} />`)}`;
}

/** @param {{ present: Present, sshKey?: string }} props */
function BackupForm({ present, sshKey }) {
  // A folder of a server in the cluster would be lost together with the guests. Only that server has an SSH key.
  const isInside = !!state.overview?.is_inside;
  const places = PLACES.filter(([it]) => it !== (isInside ? "folder" : "sftp"));
  const elsewhere = isInside
    ? "It has to be outside the cluster."
    : "For another folder or for SFTP, edit cluster.toml on the server.";
  const [chosen, setKind] = useState("");
  const kind = chosen || (present ? "" : places[0][0]);
  const values = present ?? DEFAULTS;
  const request = (/** @type {Fields} */ fields) => {
    const { name, url, access_key_id, secret_access_key, user, userPassword, password, schedule, trial } = fields;
    const sftp = { host: fields.host, port: fields.port && Number(fields.port), path: fields.path };
    const repository = { kind, name, url, access_key_id, secret_access_key, user, password: userPassword, ...sftp };
    // The default schedule would make every guest overdue, since nothing here would keep it.
    const timing = present || hasDuties() ? { schedule, trial } : { schedule: "manual", trial: "never" };
    const retention = Object.fromEntries(RETENTION.map(([key]) => [key, Number(fields[key])]));
    const create = fields.origin === "new";
    const body = { ...(kind && { repository, password, create }), ...timing, ...retention };
    return { address: "/settings/backup", body };
  };
  return html`<${SettingsForm} back="#/data" request=${request}>
    <h2>Where</h2>
    <${Select} label="Place" value=${kind} onChange=${(/** @type {Event} */ event) => setKind(valueOf(event))}
      options=${present ? [["", "The present repository"], ...places] : places}
      hint=${kind ? elsewhere : present?.repository} />
    <${Place} key=${kind} kind=${kind} sshKey=${sshKey} />
    ${kind && html`<${Password} present=${present} />`}
    <h2>When</h2>
    ${hasDuties()
      ? html`<div class="pair">
        <${Input} label="Schedule" name="schedule" required defaultValue=${values.schedule}
          hint="03:00, Sun 03:00, every 6h or manual, in the server's time zone." />
        <${TrialSelect} initial=${values.trial} />
      </div>`
      : html`<p class="muted"><${Sentence}
        text=${"`hearth web` backs up and prunes only when you ask. For a schedule, run `hearth serve`."} /></p>`}
    <h2>How many backups of each guest stay</h2>
    <div class="pair">
      ${RETENTION.map(([key, label, least]) => html`<${Input} label=${label} name=${key} type="number" required
        min=${least} max=${MAX_KEPT} defaultValue=${values[key]} />`)}
    </div>
  <//>`;
}

/** @param {{ initial: string }} props */
function TrialSelect({ initial }) {
  const [trial, setTrial] = useState(initial);
  return html`<${Select} label="Try a restore" name="trial" options=${TRIALS} value=${trial}
    onChange=${(/** @type {Event} */ event) => setTrial(valueOf(event))} />`;
}

/** @param {{ kind: string, sshKey?: string }} props */
function Place({ kind, sshKey }) {
  if (kind === "folder") {
    return html`<${Input} label="Folder" name="name" defaultValue="main" ...${NAME_INPUT}
      hint="It is made in the backups folder beside the server's configuration, and needs space there." />`;
  }
  if (kind === "sftp") {
    return html`
      <div class="pair">
        <${Input} label="Host" name="host" required spellcheck=${false} placeholder="192.168.1.10" />
        <${Input} label="Port" name="port" placeholder="22" ...${PORT_INPUT} />
        <${Input} label="User" name="user" required spellcheck=${false} />
        <${Input} label="Folder" name="path" required spellcheck=${false} placeholder="/backups/home" />
      </div>
      <p>Before you save, add the server's key to that user's <code>~/.ssh/authorized_keys</code>:</p>
      ${sshKey
        ? html`<p><${Copyable} text=${sshKey} /></p>`
        : html`<${Problem} text="The server has no SSH key. Its log says why." />`}`;
  }
  if (kind === "s3") {
    return html`
      <${Input} label="URL" name="url" type="url" required placeholder="https://s3.example.com/bucket/home" />
      <div class="pair">
        <${Input} label="Access key ID" name="access_key_id" required spellcheck=${false} />
        <${Input} label="Secret access key" name="secret_access_key" required ...${SECRET_INPUT} />
      </div>`;
  }
  return kind === "rest" && html`
    <${Input} label="URL" name="url" type="url" required placeholder="https://nas:8000/home" />
    <div class="pair">
      <${Input} label="User" name="user" spellcheck=${false} hint="Optional. It needs restic 0.16.1 or later." />
      <${Input} label="The user's password" name="userPassword" ...${SECRET_INPUT} />
    </div>`;
}

function randomPassword() {
  const group = () => {
    const bytes = crypto.getRandomValues(new Uint8Array(GROUP_LENGTH));
    return Array.from(bytes, (it) => ALPHABET[it % ALPHABET.length]).join("");
  };
  return Array.from({ length: PASSWORD_GROUPS }, group).join("-");
}

/** @param {{ present: Present }} props */
function Password({ present }) {
  const [password] = useState(randomPassword);
  const [origin, setOrigin] = useState("new");
  return html`
    <${Select} label="Repository" name="origin" value=${origin}
      onChange=${(/** @type {Event} */ event) => setOrigin(valueOf(event))}
      options=${[["new", "Create a new one"], ["existing", "Use one that is there already"]]} />
    ${origin === "new"
      ? html`
        <h2>Its password</h2>
        <p class="password"><${Copyable} text=${password} /></p>
        <input type="hidden" name="password" value=${password} />
        <${Problem} tone="warn" text=${KEEP_IT} />
        <label class="check">
          <input type="checkbox" required /><span>I have stored the password elsewhere</span>
        </label>`
      : html`<${Input} label="Its password" name="password" required=${!present} ...${SECRET_INPUT}
        hint=${present && "Leave it empty if it is that of the present repository."} />`}`;
}
