// A terminal for a guest's console or a container's shell. It is loaded on first use, since it is large.
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { openSocket, path } from "./api.js";

const RECONNECT_MS = 2_000;
/** Well below the server's limit for one message. */
const MESSAGE_BYTES = 16_384;
const SCROLLBACK_LINES = 5_000;

/**
 * @typedef {object} ConsoleListener
 * @property {(board: string | null | undefined) => void} onLocation Null if the guest does not run, and undefined if
 *   there is no connection.
 * @property {(text: string) => void} onNotice
 * @property {(isRunning: boolean) => void} onShell A shell has started or ended.
 * @property {() => void} onEscape The user wants the keyboard back.
 */

export class ConsoleTerminal {
  #terminal = new Terminal({
    fontFamily: getComputedStyle(document.body).getPropertyValue("--mono"),
    fontSize: 14,
    scrollback: SCROLLBACK_LINES,
    minimumContrastRatio: 4.5,
    // Firmware and boot loaders paint their background black.
    theme: {
      background: "#14110f",
      black: "#14110f",
      foreground: "#ece7e1",
      cursor: "#fb923c",
      selectionBackground: "#fb923c55",
    },
    // A guest can mark text as a link. It stays text.
    linkHandler: { activate() {} },
  });
  /** @type {WebSocket | undefined} */
  #socket;
  #retry = 0;
  #resizer;

  /**
   * @param {HTMLElement} element
   * @param {string} guest
   * @param {ConsoleListener} listener
   * @param {boolean} isShell
   */
  constructor(element, guest, listener, isShell) {
    const fit = new FitAddon();
    this.#terminal.loadAddon(fit);
    this.#terminal.open(element);
    fit.fit();
    this.#resizer = new ResizeObserver(() => fit.fit());
    this.#resizer.observe(element);
    if (!isShell) this.#ignoreQueries();
    this.#terminal.onData((text) => this.type(text));
    this.#terminal.attachCustomKeyEventHandler((event) => {
      const isEscape = event.ctrlKey && event.key === "]";
      if (isEscape) listener.onEscape();
      // Ctrl-Shift-V is left to the browser, which pastes.
      return !isEscape && !(event.ctrlKey && event.shiftKey && event.code === "KeyV");
    });
    if (isShell) this.#startShell(guest, listener);
    else this.#connect(guest, listener);
  }

  /** A terminal answers some escape sequences by typing. Old output would make it do so again for each new viewer. */
  #ignoreQueries() {
    const { parser } = this.#terminal;
    for (const id of [{ final: "n" }, { prefix: "?", final: "n" }, { final: "c" }, { prefix: ">", final: "c" }]) {
      parser.registerCsiHandler(id, () => true);
    }
    for (const prefix of [undefined, "?"]) {
      parser.registerCsiHandler({ prefix, intermediates: "$", final: "p" }, () => true);
    }
    parser.registerDcsHandler({ intermediates: "$", final: "q" }, () => true);
    for (const colours of [4, 10, 11, 12]) parser.registerOscHandler(colours, () => true);
  }

  /**
   * @param {string} guest
   * @param {ConsoleListener} listener
   */
  #connect(guest, listener) {
    const socket = (this.#socket = openSocket(path`/guests/${guest}/console`));
    // The server begins with the output that it has kept.
    socket.onopen = () => this.#terminal.reset();
    socket.onmessage = ({ data }) => {
      if (typeof data !== "string") return this.#terminal.write(new Uint8Array(data));
      /** @type {Api<"ConsoleMessage">} */
      const message = JSON.parse(data);
      if (message.type === "location") listener.onLocation(message.board);
      else listener.onNotice(message.text);
    };
    socket.onclose = () => {
      listener.onLocation(undefined);
      this.#retry = setTimeout(() => this.#connect(guest, listener), RECONNECT_MS);
    };
  }

  /**
   * A shell ends with its socket, so this never reconnects.
   * @param {string} guest
   * @param {ConsoleListener} listener
   */
  #startShell(guest, listener) {
    const socket = (this.#socket = openSocket(path`/guests/${guest}/shell`));
    const sendSize = () => {
      const { rows, cols } = this.#terminal;
      if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify({ rows, columns: cols }));
    };
    socket.onopen = sendSize;
    this.#terminal.onResize(sendSize);
    let reason = "The connection to the server was lost.";
    socket.onmessage = ({ data }) => {
      if (typeof data !== "string") return this.#terminal.write(new Uint8Array(data));
      /** @type {Api<"ShellMessage">} */
      const message = JSON.parse(data);
      if (message.type === "started") listener.onShell(true);
      else reason = message.type === "exit" ? `The shell has exited with code ${message.code}.` : message.text;
    };
    socket.onclose = () => {
      listener.onShell(false);
      listener.onNotice(reason);
    };
  }

  /** @param {string} text */
  type(text) {
    const bytes = new TextEncoder().encode(text);
    for (let at = 0; at < bytes.length && this.#socket?.readyState === WebSocket.OPEN; at += MESSAGE_BYTES) {
      this.#socket.send(bytes.subarray(at, at + MESSAGE_BYTES));
    }
  }

  /** @param {string} text */
  paste(text) {
    this.#terminal.paste(text);
  }

  /** A serial line has no window size, so this types the command that sets one. The user presses Enter. */
  typeSize() {
    this.type(`stty cols ${this.#terminal.cols} rows ${this.#terminal.rows}`);
  }

  focus() {
    this.#terminal.focus();
  }

  close() {
    clearTimeout(this.#retry);
    if (this.#socket) this.#socket.onclose = this.#socket.onmessage = this.#socket.onopen = null;
    this.#socket?.close();
    this.#resizer.disconnect();
    this.#terminal.dispose();
  }
}
