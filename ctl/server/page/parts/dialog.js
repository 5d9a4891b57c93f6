// Modal dialogs and menus. The browser's own elements keep the focus where it belongs.
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../html.js";
import { Action, submitted } from "./basics.js";
import { Icon } from "./icons.js";

/** @typedef {Record<string, string | undefined>} Fields */

/**
 * @param {{ title: string, verb: string, kind?: string, onSubmit: (fields: Fields) => void, onCancel: () => void,
 *   disabled?: boolean, children: Children }} props
 */
export function Dialog({ title, verb, kind = "primary", disabled, onSubmit, onCancel, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, []);
  // Cancel comes first, so that it has the focus in a dialog without fields, and Enter destroys nothing.
  return html`<dialog ref=${element} aria-labelledby=${id} onCancel=${onCancel}>
    <form onSubmit=${(/** @type {SubmitEvent} */ event) => onSubmit(submitted(event))}>
      <h2 id=${id}>${title}</h2>
      ${children}
      <div class="buttons">
        <button type="button" onClick=${onCancel}>Cancel</button>
        <button class=${kind} disabled=${disabled}>${verb}</button>
      </div>
    </form>
  </dialog>`;
}

/**
 * A button that asks for some fields before it acts.
 * @param {{ label: string, title: string, verb?: string, icon?: import("./icons.js").IconName, kind?: string,
 *   disabled?: boolean, onSubmit: (fields: Fields) => void, children: Children }} props
 */
export function Prompt({ label, title, verb = label, icon, kind, disabled, onSubmit, children }) {
  const [isOpen, setOpen] = useState(false);
  const submit = (/** @type {Fields} */ fields) => {
    setOpen(false);
    onSubmit(fields);
  };
  return html`
    <${Action} icon=${icon} kind=${kind} disabled=${disabled} opensDialog onClick=${() => setOpen(true)}>${label}<//>
    ${isOpen && html`<${Dialog} title=${title} verb=${verb} onSubmit=${submit} onCancel=${() => setOpen(false)}>
      ${children}
    <//>`}`;
}

/** @param {{ children: Children }} props The buttons that it holds. */
export function Menu({ children }) {
  const element = useRef(/** @type {HTMLDetailsElement | null} */ (null));
  const close = () => {
    element.current?.querySelector("summary")?.focus();
    element.current?.removeAttribute("open");
  };
  const leave = (/** @type {FocusEvent} */ event) => {
    const next = /** @type {Node | null} */ (event.relatedTarget);
    if (!element.current?.contains(next)) element.current?.removeAttribute("open");
  };
  const press = (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && close();
  // Safari does not focus a button that is clicked. The list takes the focus then, so the menu stays open.
  return html`<details class="menu" ref=${element} onFocusOut=${leave} onKeyDown=${press}>
    <summary class="button" aria-label="More actions"><${Icon} name="more" /></summary>
    <div tabindex="-1" onClick=${close}>${children}</div>
  </details>`;
}
