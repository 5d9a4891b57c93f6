// The small parts that views are built from.
import { useId, useState } from "preact/hooks";
import { path } from "../api.js";
import { html } from "../html.js";
import { isCurrent } from "../store.js";
import { Icon } from "./icons.js";

/** @typedef {import("./icons.js").IconName} IconName */

const COPIED_MS = 1_500;
/** From this share on, a meter's colour warns. */
const NEARLY_FULL = 0.9;

/** @param {import("../format.js").Condition} props */
export function Badge({ label, tone }) {
  return html`<span class="badge ${tone}"><span class="dot" />${label}</span>`;
}

/** @param {{ guest: Guest }} props */
export function ServerBadge({ guest }) {
  return guest.holds_key && html`<span class="badge idle" title="It holds the cluster's key, so only admins reach it">
    <${Icon} name="shield" />server
  </span>`;
}

/**
 * A sentence of the tool, with the commands that it quotes in backticks set as code.
 * @param {{ text: string }} props
 */
export function Sentence({ text }) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/**
 * A button that changes the cluster. It is disabled while the page may show old state.
 * @param {{ onClick: () => void, icon?: IconName, kind?: string, disabled?: boolean, label?: string,
 *   opensDialog?: boolean, children: Children }} props
 */
export function Action({ onClick, icon, kind = "", disabled, label, opensDialog, children }) {
  return html`<button type="button" class=${kind} disabled=${disabled || !isCurrent()} aria-label=${label}
    aria-haspopup=${opensDialog ? "dialog" : undefined}
    onClick=${onClick}>${icon && html`<${Icon} name=${icon} />`}${children}</button>`;
}

/** @param {{ title: Children, subtitle?: Children, back?: [string, string], children?: Children }} props */
export function Heading({ title, subtitle, back, children }) {
  return html`<header class="heading">
    <div>
      ${back && html`<a class="back" href=${back[0]}>${back[1]}</a>`}
      <h1 tabindex="-1">${title}</h1>
      ${subtitle && html`<p class="subtitle">${subtitle}</p>`}
    </div>
    <div class="buttons">${children}</div>
  </header>`;
}

/** @param {{ title: Children, tools?: Children, children: Children }} props */
export function Card({ title, tools, children }) {
  return html`<section class="card">
    <header><h2>${title}</h2>${tools && html`<div class="buttons">${tools}</div>`}</header>
    ${children}
  </section>`;
}

/** @param {{ icon: IconName, title: string, children?: Children }} props */
export function Empty({ icon, title, children }) {
  return html`<div class="empty"><${Icon} name=${icon} /><strong>${title}</strong>${children}</div>`;
}

/** @param {{ text: string, tone?: Tone }} props */
export function Problem({ text, tone = "bad" }) {
  return html`<p class="problem ${tone}"><${Icon} name="alert" /><span><${Sentence} text=${text} /></span></p>`;
}

/**
 * Draws an answer of the API, or that it is on its way, or why it has not come.
 * @template T
 * @param {import("../hooks.js").Resource<T>} resource
 * @param {(data: T) => Children} draw
 */
export function loaded({ data, error }, draw) {
  if (error) return html`<${Problem} text=${error} />`;
  return data === undefined ? html`<p class="muted loading">Loading…</p>` : draw(data);
}

/** @param {{ label: string, share: number, text: string }} props */
export function Meter({ label, share, text }) {
  const width = `${Math.min(Math.max(share, 0), 1) * 100}%`;
  return html`<div class="meter">
    <span>${label}</span>
    <span class="track" aria-hidden="true"><span class=${share >= NEARLY_FULL ? "full" : ""}
      style=${{ width }} /></span>
    <span class="amount">${text}</span>
  </div>`;
}

/** @param {{ label: string, percent?: number | null }} props Without a percentage it only shows that work goes on. */
export function Progress({ label, percent }) {
  return html`<div class="track progress" role="progressbar" aria-label=${label} aria-valuenow=${percent ?? undefined}>
    <span class=${percent == null ? "endless" : ""} style=${{ width: `${percent ?? 30}%` }} />
  </div>`;
}

/** @param {{ rows: ([string, Children] | false | null | undefined)[] }} props */
export function Facts({ rows }) {
  return html`<dl class="facts">${rows.map((row) => row &&
    html`<div><dt>${row[0]}</dt><dd>${row[1]}</dd></div>`)}</dl>`;
}

/** @param {{ label: string, columns: string[], children: Children }} props An empty heading is that of buttons. */
export function Table({ label, columns, children }) {
  const heading = (/** @type {string} */ name) => name || html`<span class="hidden-text">Actions</span>`;
  // On a phone each row is a block, and the style sheet repeats these headings in its cells.
  const headings = Object.fromEntries(columns.map((name, index) => [`--heading-${index + 1}`, JSON.stringify(name)]));
  return html`<div class="scroller" role="group" aria-label=${label} tabindex="0">
    <table style=${headings}>
      <thead><tr>${columns.map((name) => html`<th scope="col">${heading(name)}</th>`)}</tr></thead>
      <tbody>${children}</tbody>
    </table>
  </div>`;
}

/** @param {{ text: string }} props */
export function Copyable({ text }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), COPIED_MS);
  };
  return html`<span class="copyable">
    <code>${text}</code>
    <button type="button" class="plain" aria-label=${isCopied ? "Copied" : `Copy ${text}`} onClick=${copy}>
      <${Icon} name=${isCopied ? "check" : "copy"} />
    </button>
  </span>`;
}

/** @param {{ label: string, hint?: Children, children: (attributes: object) => Children }} props */
export function Field({ label, hint, children }) {
  const id = useId();
  return html`<div class="field">
    <label for=${id}>${label}</label>
    ${children({ id, "aria-describedby": hint ? `${id}-hint` : undefined })}
    ${hint && html`<small id="${id}-hint">${hint}</small>`}
  </div>`;
}

/**
 * A labelled input. Further properties are its attributes.
 * @param {{ label: string, hint?: Children }} props
 */
export function Input({ label, hint, ...rest }) {
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<input autocomplete="off" autocapitalize="off" ...${own} ...${rest} />`}
  <//>`;
}

/**
 * A labelled choice among pairs of value and text.
 * @param {{ label: string, hint?: Children, options: [string, string][] }} props
 */
export function Select({ label, hint, options, ...rest }) {
  const items = options.map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`);
  return html`<${Field} label=${label} hint=${hint}>
    ${(/** @type {object} */ own) => html`<select ...${own} ...${rest}>${items}</select>`}
  <//>`;
}

/** The attributes of an input for the name of a guest, snapshot, template or service. */
export const NAME_INPUT = {
  required: true,
  maxLength: 63,
  pattern: "[a-z0-9]([a-z0-9\\-]*[a-z0-9])?",
  title: "Lower-case letters, digits and hyphens",
  spellcheck: false,
};

/** @param {Event} event */
export function valueOf(event) {
  return /** @type {HTMLInputElement} */ (event.currentTarget).value;
}

/**
 * Keeps a form from being sent, and returns its fields by name. Empty ones are left out.
 * @param {SubmitEvent} event
 * @returns {Record<string, string | undefined>}
 */
export function submitted(event) {
  event.preventDefault();
  const fields = [...new FormData(/** @type {HTMLFormElement} */ (event.currentTarget))];
  return Object.fromEntries(fields.map(([name, value]) => [name, String(value).trim() || undefined]));
}

/** @param {string | null | undefined} name */
export function guestLink(name) {
  return name ? html`<a href=${path`#/guests/${name}`}>${name}</a>` : "–";
}

/** @param {string | null | undefined} name */
export function boardLink(name) {
  return name ? html`<a href=${path`#/boards/${name}`}>${name}</a>` : "–";
}
