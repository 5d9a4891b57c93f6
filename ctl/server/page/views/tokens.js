// Lists, creates and revokes tokens. That needs no board, so it also works while the cluster is out of reach.
import { useState } from "preact/hooks";
import { messageOf, path, send } from "../api.js";
import { listed, time } from "../format.js";
import { useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Card, Copyable, Heading, Input, Problem, Select, Table, loaded, valueOf } from "../parts/basics.js";
import { Dialog } from "../parts/dialog.js";
import { Icon } from "../parts/icons.js";
import { hasDuties, state, update } from "../store.js";

/** @typedef {Api<"ListedToken">} Token */
/** @typedef {import("../hooks.js").Resource<Api<"TokenList">>} Tokens */

const DAY_S = 86_400;
const MAX_DAYS = 36_500;
const MAX_NAME_LENGTH = 64;
const ROLES = [["admin", "Admin: does everything"], ["operator", "Operator: runs guests"], ["viewer", "Viewer: reads"]];
const KEEP_IT = "This token is shown only now. Keep it in a password manager, and enter it to sign in on any device.";

function isSignedInByLink() {
  return state.user?.name === "local";
}

/** Shows while only the tool could sign an admin in again. `hearth web` makes a link at each start. */
export function TokenReminder() {
  /** @type {Tokens} */
  const { data } = useResource(isSignedInByLink() && hasDuties() ? "/tokens" : null);
  return data?.tokens.every((it) => it.role !== "admin" || it.expired) && html`<p class="problem warn">
    <${Icon} name="key" />
    <span>
      A link signs you in here for a week. <a href="#/tokens">Create a token</a> to sign in later or elsewhere.
    </span>
  </p>`;
}

export function TokensView() {
  useTitle("Tokens");
  const [revision, setRevision] = useState(0);
  const [isCreating, setCreating] = useState(false);
  const [created, setCreated] = useState(/** @type {Api<"CreatedToken"> | null} */ (null));
  const [revoking, setRevoking] = useState(/** @type {Token | null} */ (null));
  /** @type {Tokens} */
  const list = useResource("/tokens", { revision });
  const show = (/** @type {typeof created} */ token) => {
    setCreating(false);
    setCreated(token);
    setRevision((it) => it + 1);
  };
  const revoke = async (/** @type {Token} */ { name, descendants }) => {
    setRevoking(null);
    await send("DELETE", path`/tokens/${name}`).catch((error) => update({ refusal: messageOf(error) }));
    show(created && [name, ...descendants].includes(created.name) ? null : created);
  };
  return html`
    <${Heading} title="Tokens" subtitle="They sign people in to this page, and programs in to the API">
      <button type="button" class="primary" aria-haspopup="dialog"
        onClick=${() => setCreating(true)}><${Icon} name="plus" />New token</button>
    <//>
    ${created && html`<${Card} title="Token ${created.name}">
      <p class="password"><${Copyable} text=${created.token} /></p>
      <${Problem} tone="warn" text=${KEEP_IT} />
    <//>`}
    <${Card} title="All tokens">
      ${loaded(list, ({ tokens }) => tokens.length === 0
        ? html`<p class="muted">There are no tokens. Create one for each person or device.</p>`
        : html`<${Table} label="Tokens" columns=${["Name", "Role", "Guests", "Created", "Expires", ""]}>
          ${tokens.map((it) => tokenRow(it, () => setRevoking(it)))}
        <//>`)}
    <//>
    ${isCreating && html`<${CreateDialog} onCreated=${show} onCancel=${() => setCreating(false)} />`}
    ${revoking && html`<${Dialog} title="Revoke ${revoking.name}" verb="Revoke" kind="danger"
      onSubmit=${() => revoke(revoking)} onCancel=${() => setRevoking(null)}>${consequences(revoking)}<//>`}`;
}

/**
 * @param {Token} token
 * @param {() => void} onRevoke
 */
function tokenRow({ name, role, guests, created_unix_ms, expires_unix_ms, expired }, onRevoke) {
  return html`<tr key=${name}>
    <th scope="row">${name} ${name === state.user?.name && html`<small>yours</small>`}</th>
    <td>${role}</td>
    <td>${guests.join(", ") || "all"}</td>
    <td>${time(created_unix_ms)}</td>
    <td>${expired ? "expired" : expires_unix_ms ? time(expires_unix_ms) : "never"}</td>
    <td><div class="buttons">
      <button type="button" class="small risky" aria-label="Revoke ${name}" aria-haspopup="dialog"
        onClick=${onRevoke}>Revoke</button>
    </div></td>
  </tr>`;
}

/** @param {Token} token */
function consequences({ name, descendants }) {
  return html`
    <p>Whoever uses it is signed out at once.</p>
    ${descendants.length > 0 && html`<p>The tokens that were created with it end too: ${listed(descendants)}.</p>`}
    ${[name, ...descendants].includes(state.user?.name ?? "") && html`<${Problem} tone="warn"
      text="This signs you out. You will need another token, or a link from the hearth command." />`}`;
}

/** @param {{ onCreated: (token: Api<"CreatedToken">) => void, onCancel: () => void }} props */
function CreateDialog({ onCreated, onCancel }) {
  const [role, setRole] = useState("admin");
  const [problem, setProblem] = useState("");
  const create = async (/** @type {import("../parts/dialog.js").Fields} */ { name, guests, days }) => {
    const body = { name, role, guests: guests?.split(/\s*,\s*/), lifetime_s: days && Number(days) * DAY_S };
    try {
      onCreated(await (await send("POST", "/tokens", { body })).json());
    } catch (error) {
      setProblem(messageOf(error));
    }
  };
  const limit = isSignedInByLink() ? "it never expires" : "it expires with your own token, which it cannot outlive";
  return html`<${Dialog} title="New token" verb="Create" onSubmit=${create} onCancel=${onCancel}>
    <${Input} label="Name" name="name" required maxLength=${MAX_NAME_LENGTH} placeholder="anna-phone" />
    <${Select} label="Role" options=${ROLES} value=${role}
      onChange=${(/** @type {Event} */ event) => setRole(valueOf(event))} />
    ${role !== "admin" && html`<${Input} label="Guests" name="guests"
      hint="Names, separated by commas. If empty, it is for the whole cluster." />`}
    <${Input} label="Days until it expires" name="days" type="number" min="1" max=${MAX_DAYS}
      hint="If empty, ${limit}." />
    ${problem && html`<div role="alert"><${Problem} text=${problem} /></div>`}
  <//>`;
}
