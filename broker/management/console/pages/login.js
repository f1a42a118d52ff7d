// The login form.

import { Field, valuesOf } from "../components/form.js";
import { account, basicAuthorization, logoutReason } from "../lib/account.js";
import { errorText, request } from "../lib/api.js";
import { html, useLayoutEffect, useState } from "../lib/vendor.js";

export function LoginPage() {
  const [error, setError] = useState(logoutReason.get());
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => {
    document.title = "Log in · Understudy";
    document.querySelector("input")?.focus();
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
      <${Field} label="User name" name="username" autocomplete="username" required />
      <${Field} label="Password" name="password" type="password" autocomplete="current-password" />
      ${error && html`<p class="callout bad" role="alert">${error}</p>`}
      <button type="submit" class="primary" aria-disabled=${busy}>Log in</button>
    </form>
  </main>`;
}
