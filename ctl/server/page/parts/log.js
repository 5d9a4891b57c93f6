// Text that grows at its end.
import { useLayoutEffect, useRef } from "preact/hooks";
import { html } from "../html.js";

/** Within this many pixels of its end, a log follows new lines. */
const FOLLOW_MARGIN = 24;

/** @param {{ label: string, text: string, kind?: string }} props */
export function LogText({ label, text, kind = "" }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const follows = useRef(true);
  useLayoutEffect(() => {
    if (follows.current) element.current?.scrollTo(0, element.current.scrollHeight);
  }, [text]);
  const scrolled = (/** @type {{ currentTarget: HTMLElement }} */ { currentTarget: it }) => {
    follows.current = it.scrollHeight - it.scrollTop - it.clientHeight < FOLLOW_MARGIN;
  };
  return html`<pre class="log ${kind}" ref=${element} role="group" aria-label=${label} tabindex="0"
    onScroll=${scrolled}>${text || "It has logged nothing."}</pre>`;
}

/** A terminal's escape sequences, such as colours, and control characters other than tabs and line feeds. */
const CONTROLS = /(?![\t\n\r])\p{Cc}(\[[0-?]*[ -/]*[@-~])?|\r/gu;

/** @param {string} text What a container has printed. */
export function withoutControls(text) {
  return text.replace(CONTROLS, "");
}
