// A place to drop a file, and the progress of its upload.
import { useEffect, useState } from "preact/hooks";
import { messageOf, upload } from "../api.js";
import { size } from "../format.js";
import { html } from "../html.js";
import { Problem, Progress } from "./basics.js";
import { Icon } from "./icons.js";

const DISK_INVITATION = "Drop a disk image here, or choose a file";
const DISK_FORMATS =
  "An arm64 image as you downloaded it: qcow2, raw, VMDK, VHD(X), OVA or ISO, also compressed or zipped";

/**
 * @typedef {object} Upload
 * @property {File} file
 * @property {number} sent In bytes.
 * @property {StoredImage} [image] Set when it is complete.
 * @property {string} [error]
 */

/**
 * Uploads `file`. Another file, or leaving the view, cancels that.
 * @param {File | null} file
 * @returns {Upload | null}
 */
export function useUpload(file) {
  const [latest, setLatest] = useState(/** @type {Upload | null} */ (null));
  useEffect(() => {
    if (!file) return;
    const controller = new AbortController();
    const report = (/** @type {Partial<Upload>} */ news) => {
      if (!controller.signal.aborted) setLatest({ file, sent: file.size, ...news });
    };
    const warn = (/** @type {BeforeUnloadEvent} */ event) => event.preventDefault();
    addEventListener("beforeunload", warn);
    upload(file, (sent) => report({ sent }), controller.signal)
      .then((image) => report({ image }), (error) => report({ error: messageOf(error) }))
      .finally(() => removeEventListener("beforeunload", warn));
    return () => controller.abort();
  }, [file]);
  return file && (latest?.file === file ? latest : { file, sent: 0 });
}

/**
 * @param {{ upload: Upload | null, onFile: (file: File | null) => void, invitation?: string, formats?: string }} props
 */
export function DropZone({ upload, onFile, invitation = DISK_INVITATION, formats = DISK_FORMATS }) {
  const [isOver, setOver] = useState(false);
  if (upload) return html`<${UploadProgress} upload=${upload} onRemove=${() => onFile(null)} />`;
  const pick = (/** @type {Event} */ event) => {
    setOver(false);
    onFile(/** @type {HTMLInputElement} */ (event.currentTarget).files?.[0] ?? null);
  };
  // The input covers the whole zone, so dropping, clicking and the keyboard are all the browser's own.
  return html`<label class="drop ${isOver ? "over" : ""}">
    <${Icon} name="upload" />
    <strong>${invitation}</strong>
    <small>${formats}</small>
    <input type="file" onChange=${pick} onDragEnter=${() => setOver(true)} onDragLeave=${() => setOver(false)} />
  </label>`;
}

/** @param {{ upload: Upload, onRemove: () => void }} props */
function UploadProgress({ upload: { file, sent, image, error }, onRemove }) {
  const status = sent < file.size ? `Uploading: ${size(sent)} of ${size(file.size)}` : "Storing…";
  return html`<div class="upload">
    <header>
      <${Icon} name=${image ? "check" : "image"} />
      <strong>${file.name}</strong>
      <button type="button" class="small" onClick=${onRemove}>${image || error ? "Choose another" : "Cancel"}</button>
    </header>
    ${error ? html`<${Problem} text=${error} />`
      : html`<p class="muted">${image ? `Uploaded, ${size(file.size)}` : status}</p>`}
    ${!image && !error && html`<${Progress} label="Upload" percent=${Math.floor((100 * sent) / (file.size || 1))} />`}
  </div>`;
}
