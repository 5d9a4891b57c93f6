// A guest's console, with the keys that a browser or a phone lacks.
import { useEffect, useRef, useState } from "preact/hooks";
import { html } from "../html.js";
import { Badge, Sentence } from "../parts/basics.js";
import { Icon } from "../parts/icons.js";

/** @typedef {import("../terminal.js").ConsoleTerminal} ConsoleTerminal */

/** @param {{ guest: Guest }} props */
export function GuestConsole({ guest }) {
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const screen = useRef(/** @type {HTMLDivElement | null} */ (null));
  const terminal = useRef(/** @type {ConsoleTerminal | null} */ (null));
  const [board, setBoard] = useState(/** @type {string | null | undefined} */ (undefined));
  const [notice, setNotice] = useState("");
  useEffect(() => {
    let isShown = true;
    const listener = {
      onLocation: (/** @type {string | null | undefined} */ now) => {
        setBoard(now);
        setNotice("");
      },
      onNotice: setNotice,
      onEscape: () => frame.current?.querySelector("button")?.focus(),
    };
    import("../terminal.js").then(
      ({ ConsoleTerminal }) => {
        if (!isShown || !screen.current) return;
        terminal.current = new ConsoleTerminal(screen.current, guest.name, listener);
        terminal.current.focus();
      },
      () => setNotice("The terminal could not be loaded. Reload the page."),
    );
    return () => {
      isShown = false;
      terminal.current?.close();
    };
  }, [guest.name]);

  /** @param {Children} label @param {(terminal: ConsoleTerminal) => unknown} act @param {string} [title] */
  const key = (label, act, title) => {
    const press = async () => {
      if (terminal.current) await act(terminal.current);
      terminal.current?.focus();
    };
    return html`<button type="button" class="small" title=${title} onClick=${press}>${label}</button>`;
  };
  const paste = async (/** @type {ConsoleTerminal} */ to) => {
    try {
      to.paste(await navigator.clipboard.readText());
    } catch {
      setNotice("The browser keeps the clipboard from this page. Paste with Ctrl-Shift-V.");
    }
  };
  const toggleFullScreen = () =>
    (document.fullscreenElement ? document.exitFullscreen() : frame.current?.requestFullscreen());
  const condition = board ? { label: `Connected, on ${board}`, tone: "good" }
    : board === null ? { label: "The guest does not run", tone: "idle" } : { label: "Connecting", tone: "busy" };
  return html`<section class="card console" ref=${frame} aria-label="Console">
    <header>
      <span role="status"><${Badge} ...${condition} /></span>
      <div class="buttons">
        ${key("Paste", paste)}
        ${key("Tab", (it) => it.type("\t"))}
        ${key("Esc", (it) => it.type("\x1b"))}
        ${key("Ctrl-C", (it) => it.type("\x03"))}
        ${key("Set size", (it) => it.typeSize(), "Type the command that tells the guest the size of this window")}
        ${document.fullscreenEnabled && key(html`<${Icon} name="expand" />Full screen`, toggleFullScreen)}
      </div>
    </header>
    <div class="screen"><div ref=${screen} /></div>
    <small role="status">
      ${notice ? html`<${Sentence} text=${notice} />`
        : "The console follows the guest to other boards. Ctrl-] gives the keyboard back to the page."}
    </small>
  </section>`;
}
