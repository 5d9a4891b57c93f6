// Templates on the boards, and files on the server.
import { useState } from "preact/hooks";
import { perform } from "../actions.js";
import { path } from "../api.js";
import { isDisk, listed, size, time } from "../format.js";
import { taskRevision, useResource, useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Action, Card, Heading, Input, NAME_INPUT, Table, loaded } from "../parts/basics.js";
import { Prompt } from "../parts/dialog.js";
import { DropZone, useUpload } from "../parts/upload.js";
import { operatesCluster } from "../store.js";

/** How much of a digest is shown: its prefix and twelve digits. */
const SHORT_DIGEST = 19;

export function ImagesView() {
  useTitle("Images");
  return html`
    <${Heading} title="Images" subtitle="What new guests start from" />
    <${Templates} />
    ${operatesCluster() && html`<${Uploads} />`}`;
}

function Templates() {
  /** @type {import("../hooks.js").Resource<Api<"TemplateList">>} */
  const list = useResource("/templates", { revision: taskRevision() });
  const row = (/** @type {Api<"Template">} */ { id, name, bytes, boards, missing }) => html`<tr key=${name + id}>
    <th scope="row">${name}</th>
    <td>${size(bytes)}</td>
    <td>${boards.join(", ")} ${missing.length > 0 && html`<small>missing on ${listed(missing)}</small>`}</td>
    <td>${operatesCluster() && html`<div class="buttons">
      ${missing.length > 0 && html`<${Action} kind="small" onClick=${() => perform("POST", "/templates", { name })}>
        Copy to all
      <//>`}
      <${Action} kind="small risky" label="Delete ${name}"
        onClick=${() => perform("DELETE", path`/templates/${name}`)}>Delete<//>
    </div>`}</td>
  </tr>`;
  return html`<${Card} title="Templates">
    <p class="muted">A template is kept on every board, so a guest is made from it at once.</p>
    ${loaded(list, ({ images }) => images.length === 0
      ? html`<p class="muted">There is none yet. Upload an image, and make one of it.</p>`
      : html`<${Table} label="Templates" columns=${["Name", "Size", "Boards", ""]}>${images.map(row)}<//>`)}
  <//>`;
}

function Uploads() {
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const upload = useUpload(file);
  /** @type {import("../hooks.js").Resource<Api<"ImageList">>} */
  const list = useResource("/images", { revision: `${taskRevision()} ${upload?.image?.digest}` });
  const row = (/** @type {StoredImage} */ { digest, name, bytes, by, added_unix_ms }) => html`<tr>
    <th scope="row">${name}<br /><small title=${digest}>${digest.slice(0, SHORT_DIGEST)}</small></th>
    <td>${size(bytes)}</td>
    <td>${time(added_unix_ms)} <small>by ${by}</small></td>
    <td><div class="buttons">
      ${isDisk(name) && html`<${Prompt} kind="small" label="Make template" title="Make a template of ${name}"
        onSubmit=${(/** @type {import("../parts/dialog.js").Fields} */ fields) =>
          perform("POST", "/templates", { name: fields.name, image: digest })}>
        <${Input} label="Name" name="name" placeholder="debian-13" ...${NAME_INPUT} />
      <//>`}
      <${Action} kind="small risky" label="Delete ${name}"
        onClick=${() => perform("DELETE", path`/images/${digest}`)}>Delete<//>
    </div></td>
  </tr>`;
  return html`<${Card} title="Files on the server">
    <p class="muted">Uploads stay until you delete them. A guest that was made from one no longer needs it.</p>
    <${DropZone} upload=${upload?.image ? null : upload} onFile=${setFile} />
    ${loaded(list, ({ images }) => images.length > 0 &&
      html`<${Table} label="Files on the server" columns=${["Name", "Size", "Added", ""]}>${images.map(row)}<//>`)}
  <//>`;
}
