// The kinds of link definitions, and the fields of their forms.

/**
 * @typedef {{vhost: string, type: "shovel" | "exchange" | "queue" | "bridge" | "fragment", name: string, id: string,
 *   upstream: string | null, state: "starting" | "running" | "failing" | "stopped", problem: string | null,
 *   remedy?: string | null, source: string[], destination: string[], forwarded: number, unacknowledged: number,
 *   started_at?: number, set?: string}} Link
 */

/**
 * Read these only from lists, which redact passwords. The route for a single parameter does not.
 * @typedef {{component: string, vhost: string, name: string, value: import("./types.js").Fields}} Parameter
 */

/** @typedef {{key: string, label: string, type?: "uri" | "number", initial?: string, hint?: string}} Setting */
/** @typedef {{component: string, noun: string, settings: Setting[], example: string, removal: string}} LinkKind */

/** @type {Setting} */
const DELAY = { key: "reconnect-delay", label: "Reconnect delay", type: "number", hint: "In seconds. Default: 1." };
const PREFETCH = "Messages in flight. Default: 1000.";

/** @type {LinkKind} */
export const SHOVEL = {
  component: "shovel",
  noun: "shovel",
  settings: [
    { key: "src-uri", label: "Source URI", type: "uri", initial: "amqp://" },
    { key: "src-queue", label: "Source queue" },
    { key: "src-exchange", label: "Source exchange", hint: "Instead of a queue." },
    { key: "src-exchange-key", label: "Binding key" },
    { key: "dest-uri", label: "Destination URI", type: "uri", initial: "amqp://" },
    { key: "dest-queue", label: "Destination queue" },
    { key: "dest-exchange", label: "Destination exchange", hint: "Instead of a queue." },
    { key: "dest-exchange-key", label: "Routing key" },
    { key: "src-prefetch-count", label: "Prefetch", type: "number", hint: PREFETCH },
    DELAY,
  ],
  example: '{"src-delete-after": "queue-length"} or {"dest-protocol": "amqp10", "dest-address": "orders"}',
  removal: "Messages stay in a source queue. A shovel from an exchange first delivers those that it has collected.",
};

/** @type {LinkKind} */
export const UPSTREAM = {
  component: "federation-upstream",
  noun: "upstream",
  settings: [
    { key: "uri", label: "URI", type: "uri" },
    { key: "exchange", label: "Upstream exchange", hint: "Default: the local name." },
    { key: "queue", label: "Upstream queue", hint: "Default: the local name." },
    { key: "max-hops", label: "Maximum hops", type: "number", hint: "Default: 1." },
    { key: "prefetch-count", label: "Prefetch", type: "number", hint: PREFETCH },
    DELAY,
  ],
  example: '{"expires": 3600000, "trust-user-id": true}',
  removal: "Its federation links end after delivering what they have collected, and its proxies stop working.",
};

/** The policy key that makes proxies. */
export const PROXY_KEY = "proxy-upstream";

export const TYPE_NAMES = {
  shovel: "Shovel",
  exchange: "Federated exchange",
  queue: "Federated queue",
  bridge: "Proxy bridge",
  fragment: "Queue fragment",
};

/**
 * A list of URIs has one on each line.
 * @param {unknown} value
 */
export const settingText = (value) => [value ?? ""].flat().join("\n");
