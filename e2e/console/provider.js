// An OpenID Connect provider on loopback, with a self-signed certificate. Its login page accepts any password.

const { execFileSync } = require("node:child_process");
const { generateKeyPairSync } = require("node:crypto");
const { once } = require("node:events");
const { mkdtempSync, readFileSync, rmSync } = require("node:fs");
const { createServer } = require("node:https");
const { tmpdir } = require("node:os");
const { join } = require("node:path");

const CLIENT = "console";
/** The audience of access tokens that are requested with this `resource`. */
const API = "urn:understudy:orders";

/** @type {Record<string, string[]>} */
const GROUPS = { anna: ["team-shop", "team-audit"], carl: ["sre"], dora: ["sales"] };

class Provider {
  #directory = mkdtempSync(join(tmpdir(), "understudy-provider-"));
  #server;
  caFile = join(this.#directory, "tls.crt");
  url = "";
  tokenSeconds = 3600;
  issuesRefreshTokens = false;
  /**
   * The names of the provider's events, such as `grant.success`.
   * @type {string[]}
   */
  events = [];

  constructor() {
    const key = join(this.#directory, "tls.key");
    const extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"];
    const files = ["-keyout", key, "-out", this.caFile];
    execFileSync("openssl", ["req", "-x509", "-nodes", "-subj", "/CN=provider", ...extensions, ...files], {
      stdio: "pipe",
    });
    this.#server = createServer({ key: readFileSync(key), cert: readFileSync(this.caFile) });
  }

  /** Requests wait until `register`, because the console's address is known only once the brokers have the provider's. */
  async listen() {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    this.url = `https://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (this.#server.address()).port}`;
    this.#server.on("request", async (request, response) => (await this.#handler)(request, response));
  }

  /** @type {(handler: import("node:http").RequestListener) => void} */
  #provide = () => {};
  /** @type {Promise<import("node:http").RequestListener>} */
  #handler = new Promise((resolve) => {
    this.#provide = resolve;
  });

  /** @param {string} consoleUrl */
  async register(consoleUrl) {
    const { Provider: OidcProvider } = require("oidc-provider");
    const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
    const lifetime = () => this.tokenSeconds;
    const provider = new OidcProvider(this.url, {
      clients: [
        {
          client_id: CLIENT,
          token_endpoint_auth_method: "none",
          grant_types: ["authorization_code", "refresh_token"],
          redirect_uris: [consoleUrl],
          post_logout_redirect_uris: [consoleUrl],
        },
      ],
      jwks: { keys: [privateKey.export({ format: "jwk" })] },
      cookies: { keys: ["test"] },
      pkce: { required: () => true },
      claims: { openid: ["sub"], profile: ["groups"] },
      conformIdTokenClaims: false,
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: GROUPS[sub] }) }),
      extraTokenClaims: (_, token) => ({ groups: "accountId" in token ? GROUPS[token.accountId] : [] }),
      issueRefreshToken: () => this.issuesRefreshTokens,
      clientBasedCORS: () => true,
      ttl: {
        IdToken: lifetime,
        AccessToken: lifetime,
        RefreshToken: 3600,
        Session: 3600,
        Grant: 3600,
        Interaction: 600,
      },
      features: {
        revocation: { enabled: true },
        resourceIndicators: {
          useGrantedResource: () => true,
          getResourceServerInfo: (_, audience) => ({ audience, scope: "profile", accessTokenFormat: "jwt" }),
        },
      },
    });
    for (const event of /** @type {"grant.success"[]} */ (["grant.success", "grant.revoked", "end_session.success"])) {
      provider.on(event, () => this.events.push(event));
    }
    this.#provide(provider.callback());
  }

  stop() {
    this.#server.close().closeAllConnections();
    rmSync(this.#directory, { recursive: true });
  }
}

module.exports = { API, CLIENT, Provider };
