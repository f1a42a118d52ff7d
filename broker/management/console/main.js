// The entry point: shows the login form or the console.

import { Shell } from "./components/shell.js";
import { account } from "./lib/account.js";
import { startSingleSignOn } from "./lib/sso.js";
import { useStore } from "./lib/store.js";
import { html, render } from "./lib/vendor.js";
import { LoginPage } from "./pages/login.js";

function App() {
  return useStore(account) ? html`<${Shell} />` : html`<${LoginPage} />`;
}

await startSingleSignOn();
render(html`<${App} />`, document.body);
