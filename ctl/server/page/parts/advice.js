// Buttons that carry out what a sentence of the cluster advises.
import { perform } from "../actions.js";
import { path } from "../api.js";
import { html } from "../html.js";
import { mayOperate, operatesCluster, state } from "../store.js";
import { Action, Sentence } from "./basics.js";

/**
 * A button's label, who may press it, and the request that it makes.
 * @param {Api<"Advice">} advice
 * @returns {[string, () => boolean, Parameters<typeof perform>] | undefined}
 */
function remedy({ action, subject, operands = [], options = {}, blanks = [] }) {
  // A sentence may only mention a command, and no button here passes an option on.
  const flags = Object.keys(options).filter((it) => it !== "wait" && it !== "cancel");
  if ((!subject && action !== "arm") || blanks.length > 0 || flags.length > 0) return undefined;
  const [guest, board] = [path`/guests/${subject ?? ""}`, path`/boards/${subject ?? ""}`];
  const [copies, count] = [path`/volumes/${subject ?? ""}/copies`, Number(operands[0])];
  const found = state.overview?.status?.guests.find((it) => it.name === subject);
  const mayAct = () => !!found && mayOperate(found);
  /** @type {Partial<Record<Api<"ActionId">, ReturnType<typeof remedy>>>} */
  const remedies = {
    start: [`Start ${subject}`, () => mayAct() && found?.wanted === "stopped", ["POST", `${guest}/start`]],
    wake: [`Wake ${subject}`, mayAct, ["POST", `${guest}/wake`]],
    restart: [`Restart ${subject}`, mayAct, ["POST", `${guest}/restart`]],
    cancel_migration: [`Keep ${subject} here`, mayAct, ["DELETE", `${guest}/migration`]],
    back_up: [`Back up ${subject}`, mayAct, ["POST", `${guest}/backups`]],
    try_restore: [`Try a restore of ${subject}`, mayAct, ["POST", `${guest}/backups/trial`]],
    volume_copies: [
      count === 1 ? "Keep one copy" : "Add a second copy",
      () => count <= 2 && operatesCluster(),
      ["POST", copies, { copies: count }],
    ],
    drain: [`Drain ${subject}`, operatesCluster, ["POST", `${board}/drain`]],
    undrain: [`Undrain ${subject}`, operatesCluster, ["POST", `${board}/undrain`]],
    arm: [`Turn failover on for ${subject ?? "all"}`, operatesCluster, ["POST", "/cluster/arm", { board: subject }]],
  };
  return remedies[action];
}

/**
 * A sentence, with a button for each piece of `advice` that it quotes.
 * @param {{ text: string, advice?: Api<"Advice">[] }} props
 */
export function Advised({ text, advice = [] }) {
  const buttons = advice.filter((it) => text.includes(`\`${it.command}\``)).map((it) => {
    const [label, isAllowed, request] = remedy(it) ?? [];
    return request && isAllowed?.() && html` <${Action} kind="small" onClick=${() => perform(...request)}>${label}<//>`;
  });
  return html`<${Sentence} text=${text} />${buttons}`;
}
