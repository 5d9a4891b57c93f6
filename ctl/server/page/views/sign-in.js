// What somebody without a session sees.
import { signIn } from "../connection.js";
import { useTitle } from "../hooks.js";
import { html } from "../html.js";
import { Input, Problem, submitted } from "../parts/basics.js";
import { state } from "../store.js";

export function SignInView() {
  useTitle("Sign in");
  const submit = (/** @type {SubmitEvent} */ event) => {
    signIn(submitted(event).token ?? "", "This token is unknown, has expired, or was revoked.");
  };
  return html`<main class="sign-in">
    <form class="card" onSubmit=${submit}>
      <img src="/icon.svg" alt="" width="48" height="48" />
      <h1>Sign in to Hearth</h1>
      <p class="muted">
        Enter a token, which an admin creates under Tokens. Or get a link that signs you in:
        run <code>hearth web</code> on the server, or <code>hearth server link</code> if the server runs in the cluster.
      </p>
      <${Input} label="Token" name="token" type="password" autocomplete="current-password" required />
      <div role="alert">${state.signInProblem && html`<${Problem} text=${state.signInProblem} />`}</div>
      <button class="primary">Sign in</button>
    </form>
  </main>`;
}
