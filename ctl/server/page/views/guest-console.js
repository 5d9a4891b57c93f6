// A guest's console or a container's shell, with the keys that a browser or a phone lacks.
import { useEffect, useRef, useState } from "preact/hooks";
import { html } from "../html.js";
import { Badge, Sentence } from "../parts/basics.js";
import { Icon } from "../parts/icons.js";

/** @typedef {import("../terminal.js").ConsoleTerminal} ConsoleTerminal */

const CONNECTING = { label: "Connecting", tone: "busy" };
const CONNECTED = { label: "Connected", tone: "good" };
const STOPPED = { label: "The guest does not run", tone: "idle" };
const ENDED = { label: "Ended", tone: "idle" };

/** @param {{ guest: Guest }} props */
export function GuestShell({ guest }) {
  const [count, setCount] = useState(0);
  return html`<${GuestConsole} key=${count} guest=${guest} onNewShell=${() => setCount(count + 1)} />`;
}

/** @param {{ guest: Guest, onNewShell?: () => void }} props With `onNewShell` it shows a shell instead. */
export function GuestConsole({ guest, onNewShell }) {
  const isShell = !!onNewShell;
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const screen = useRef(/** @type {HTMLDivElement | null} */ (null));
  const terminal = useRef(/** @type {ConsoleTerminal | null} */ (null));
  const [condition, setCondition] = useState(CONNECTING);
  const [notice, setNotice] = useState("");
  useEffect(() => {
    let isShown = true;
    const listener = {
      onLocation: (/** @type {string | null | undefined} */ board) => {
        if (board) setCondition({ ...CONNECTED, label: `Connected, on ${board}` });
        else setCondition(board === null ? STOPPED : CONNECTING);
        setNotice("");
      },
      onShell: (/** @type {boolean} */ isRunning) => setCondition(isRunning ? CONNECTED : ENDED),
      onNotice: setNotice,
      onEscape: () => frame.current?.querySelector("button")?.focus(),
    };
    import("../terminal.js").then(
      ({ ConsoleTerminal }) => {
        if (!isShown || !screen.current) return;
        terminal.current = new ConsoleTerminal(screen.current, guest.name, listener, isShell);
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
  const about = isShell ? "The shell ends when you leave this tab." : "The console follows the guest to other boards.";
  return html`<section class="card console" ref=${frame} aria-label=${isShell ? "Shell" : "Console"}>
    <header>
      <span role="status"><${Badge} ...${condition} /></span>
      <div class="buttons">
        ${condition === ENDED && html`<button type="button" class="small" onClick=${onNewShell}>New shell</button>`}
        ${key("Paste", paste)}
        ${key("Tab", (it) => it.type("\t"))}
        ${key("Esc", (it) => it.type("\x1b"))}
        ${key("Ctrl-C", (it) => it.type("\x03"))}
        ${!isShell &&
          key("Set size", (it) => it.typeSize(), "Type the command that tells the guest the size of this window")}
        ${document.fullscreenEnabled && key(html`<${Icon} name="expand" />Full screen`, toggleFullScreen)}
      </div>
    </header>
    <div class="screen"><div ref=${screen} /></div>
    <small role="status">
      ${notice ? html`<${Sentence} text=${notice} />` : `${about} Ctrl-] gives the keyboard back to the page.`}
    </small>
  </section>`;
}
