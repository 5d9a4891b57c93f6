// Requests to the server, and the session that they carry.
//
// The session is in localStorage, not in a cookie: a cookie would also go to guests' pages on other ports of this host.

const PREFIX = "/api/v1";
const SESSION_KEY = "hearth.session";

/** A refusal by the server, or the failure to reach it. */
export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status; 0 if no response came.
   * @param {Partial<Api<"ApiError">>} body
   */
  constructor(status, body) {
    super(body.trouble ?? (status ? `the server has answered with status ${status}` : "the server does not answer"));
    this.status = status;
    this.task = body.task;
  }
}

export const session = {
  get: () => localStorage.getItem(SESSION_KEY),
  set: (/** @type {string} */ secret) => localStorage.setItem(SESSION_KEY, secret),
  clear: () => localStorage.removeItem(SESSION_KEY),
};

/**
 * A template tag for paths, which escapes the names in them.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} names
 */
export function path(parts, ...names) {
  return String.raw({ raw: parts }, ...names.map(encodeURIComponent));
}

/**
 * @param {string} method
 * @param {string} address The path below the API's prefix.
 * @param {{ body?: unknown, headers?: Record<string, string>, signal?: AbortSignal }} [options]
 * @returns {Promise<Response>} A successful response.
 */
export async function send(method, address, { body, headers, signal } = {}) {
  const response = await fetch(PREFIX + address, {
    method,
    signal,
    headers: { authorization: `Bearer ${session.get()}`, "content-type": "application/json", ...headers },
    body: body === undefined ? undefined : JSON.stringify(body),
  }).catch(() => Promise.reject(new ApiError(0, {})));
  if (!response.ok) throw new ApiError(response.status, await response.json().catch(() => ({})));
  return response;
}

/**
 * @param {string} address
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>} The answer, whose type the caller states.
 */
export async function get(address, signal) {
  return (await send("GET", address, { signal })).json();
}

/**
 * Reads a stream of server-sent events. EventSource cannot send a token.
 * @param {Response} response
 * @returns {AsyncGenerator<{ event: string, data: any }>}
 */
export async function* messages(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let buffered = "";
  for (let piece; (piece = await reader?.read()) && !piece.done; ) {
    const blocks = (buffered + piece.value).split("\n\n");
    buffered = blocks.pop() ?? "";
    for (const block of blocks) {
      // Only a line feed ends a field. A regular expression would also stop at U+2028, which JSON does not escape.
      const lines = block.split("\n");
      const field = (/** @type {string} */ name) => lines.find((it) => it.startsWith(name))?.slice(name.length);
      yield { event: field("event: ") ?? "", data: JSON.parse(field("data: ") ?? "null") };
    }
  }
}

/**
 * Uploads a file. Only XMLHttpRequest reports how far that is.
 * @param {File} file
 * @param {(bytes: number) => void} onProgress
 * @param {AbortSignal} signal
 * @returns {Promise<StoredImage>}
 */
export function upload(file, onProgress, signal) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("POST", PREFIX + path`/images?name=${file.name}`);
    request.setRequestHeader("authorization", `Bearer ${session.get()}`);
    request.setRequestHeader("content-type", "application/octet-stream");
    request.responseType = "json";
    request.upload.onprogress = (event) => onProgress(event.loaded);
    request.onloadend = () => {
      const broken = { trouble: "the upload was broken off: check that the server runs, and has disk space for it" };
      if (request.status === 200) resolve(request.response);
      else reject(new ApiError(request.status, request.response ?? broken));
    };
    signal.addEventListener("abort", () => request.abort());
    request.send(file);
  });
}

/** @param {string} address That of a console or a shell. */
export function openSocket(address) {
  const url = location.origin.replace(/^http/, "ws") + PREFIX + address;
  const socket = new WebSocket(url, ["hearth", `bearer.${session.get()}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
