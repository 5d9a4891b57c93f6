// The frame of a form that changes the server's settings.
import { useRef, useState } from "preact/hooks";
import { perform } from "../actions.js";
import { useResource } from "../hooks.js";
import { html } from "../html.js";
import { submitted } from "./basics.js";

/** The attributes of an input for a secret, which the browser must not fill with one of its own. */
export const SECRET_INPUT = { type: "password", autocomplete: "new-password" };

export const PORT_INPUT = { type: "number", min: 1, max: 65_535 };

/**
 * The settings as they were when the view was opened. A later request that fails must not take the form away: a phone
 * may well lose its connection while its user is in the password manager.
 * @returns {import("../hooks.js").Resource<Api<"Settings">>}
 */
export function useInitialSettings() {
  const first = useRef(/** @type {Api<"Settings"> | undefined} */ (undefined));
  const answer = useResource(first.current ? null : "/settings");
  first.current ??= answer.data;
  return first.current ? { data: first.current } : answer;
}

/**
 * It stays, with all that was typed, until its task has succeeded. Then it leads `back`.
 * @param {{ back: string, children: Children,
 *   request: (fields: import("./dialog.js").Fields) => { address: string, body: object } }} props
 */
export function SettingsForm({ back, request, children }) {
  const [isSaving, setSaving] = useState(false);
  const save = async (/** @type {SubmitEvent} */ event) => {
    const { address, body } = request(submitted(event));
    const here = location.hash;
    setSaving(true);
    const isSaved = await perform("PUT", address, body);
    setSaving(false);
    if (isSaved && location.hash === here) location.hash = back;
  };
  return html`<form class="card narrow settings" onSubmit=${save}>
    ${children}
    <div class="buttons">
      <button class="primary" disabled=${isSaving}>Save</button>
      <a class="button" href=${back}>Cancel</a>
    </div>
  </form>`;
}
