// The login form.

import { Field, valuesOf } from "../components/form.js";
import { account, basicAuthorization, logoutReason } from "../lib/account.js";
import { errorText, request } from "../lib/api.js";
import { failureText, refusedGrant, settings, signIn, signOut } from "../lib/sso.js";
import { useStore } from "../lib/store.js";
import { html, useLayoutEffect, useState } from "../lib/vendor.js";

export function LoginPage() {
  const [error, setError] = [useStore(logoutReason), logoutReason.set];
  const wasRefused = useStore(refusedGrant) !== null;
  const hasProvider = useStore(settings) !== null;
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => {
    document.title = "Log in · Understudy";
    /** @type {HTMLElement | null} */ (document.querySelector("button, input"))?.focus();
  }, []);

  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  async function submit(event) {
    event.preventDefault();
    if (busy) return;
    const { username, password } = valuesOf(event.currentTarget);
    const authorization = basicAuthorization(username, password);
    setBusy(true);
    setError("");
    try {
      /** @type {import("../lib/types.js").User} */
      const { name, tags } = await request("GET", "whoami", { authorization });
      account.set({ name, tags, authorization });
    } catch (cause) {
      setError(`Could not log in: ${errorText(cause)}`);
      setBusy(false);
    }
  }

  return html`<main class="login">
    <form class="card" method="post" onSubmit=${submit}>
      <div class="brand"><img src="logo.svg" alt="" width="36" height="36" /><h1>Understudy</h1></div>
      ${
        hasProvider &&
        html`<button type="button" class="primary" onClick=${() => signIn().catch((cause) => setError(failureText(cause)))}>
            Log in with single sign-on
          </button>
          ${wasRefused && html`<button type="button" onClick=${signOut}>Use another account</button>`}
          <p class="muted">Or use a password:</p>`
      }
      <${Field} label="User name" name="username" autocomplete="username" required />
      <${Field} label="Password" name="password" type="password" autocomplete="current-password" />
      ${error && html`<p class="callout bad" role="alert">${error}</p>`}
      <button type="submit" class=${hasProvider ? "" : "primary"} aria-disabled=${busy}>Log in</button>
    </form>
  </main>`;
}
