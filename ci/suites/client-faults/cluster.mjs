// Three nodes that require access tokens, and requests to them that pass neither a package nor a proxy.
import { createHmac, randomUUID } from "node:crypto";
import { startServer } from "@holdfast/server";

import { until } from "./wait.mjs";

const SECRET = randomUUID();
const PARTIES = { iss: "suite", aud: "holdfast" };
export const TOKEN_MS = 8000;

export function accessToken(lifetimeMs = TOKEN_MS, sub = "suite") {
  const iat = Math.floor(Date.now() / 1000);
  const claims = { ...PARTIES, sub, scope: "read append create delete subscribe", iat, exp: iat + lifetimeMs / 1000 };
  const encode = (part) => Buffer.from(JSON.stringify(part)).toString("base64url");
  const signed = `${encode({ alg: "HS256", typ: "JWT" })}.${encode(claims)}`;
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

export const AUTHORIZATION = `Bearer ${accessToken(86_400_000)}`;

export async function startCluster() {
  const settings = {
    "access.jwt_secret": SECRET,
    "access.jwt_issuer": PARTIES.iss,
    "access.jwt_audience": PARTIES.aud,
    "access.jwt_leeway": "0s",
    "cluster.secret": randomUUID(),
    "http.long_poll_timeout": "2s",
    "http.sse_heartbeat": "1s",
    "http.sse_lifetime": "1h",
    "subscriptions.webhook_networks": ["127.0.0.1/32"],
  };
  const server = await startServer({ nodes: 3, settings, timeoutMs: 180_000 });
  let node = 0;
  const latencies = [0];

  /** The pause between operations. It grows with the median latency, so that a slow machine is not overloaded. */
  function paceMs() {
    const recent = latencies.slice(-9).sort((a, b) => a - b);
    return Math.min(200 + 5 * recent[recent.length >> 1], 2000);
  }

  /** Repeats an idempotent request until a node has executed it. A relative path is below `/v1/stream/`. */
  async function request(method, path, body, extra) {
    const headers = { authorization: AUTHORIZATION, "content-type": "application/json", ...extra };
    return until(`${method} ${path}`, async () => {
      const [asked, sentAt] = [node, performance.now()];
      const init = { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(5000) };
      try {
        const response = await fetch(server.urls[asked] + (path.startsWith("/") ? path : `/v1/stream/${path}`), init);
        const text = await response.text();
        latencies.push(performance.now() - sentAt);
        if (response.status < 500) return { ok: response.ok, headers: response.headers, text };
      } catch {
        // The node is killed or frozen.
      }
      node = (asked + 1) % 3;
    });
  }

  /** The same for a request that must succeed. */
  async function send(method, path, body, extra) {
    const result = await request(method, path, body, extra);
    if (!result.ok) throw new Error(`${method} ${path}: ${result.text}`);
    return result;
  }

  /** The messages of a stream, or the characters of a text, and how it has ended. */
  async function read(stream, query = "") {
    const { headers, text } = await send("GET", `${stream}?offset=-1${query}`);
    const values = headers.get("content-type").includes("json") ? JSON.parse(text) : [...text];
    return { values, outcome: headers.has("stream-closed") ? headers.get("stream-close-reason") ?? "complete" : null };
  }

  const append = (stream, value) =>
    send("POST", stream, [value], { "producer-id": randomUUID(), "producer-epoch": "0", "producer-seq": "0" });
  const close = (stream, reason = "complete") =>
    send("POST", stream, undefined, { "stream-closed": "true", "stream-close-reason": reason });
  const status = async (id) => JSON.parse((await send("GET", `__ds/subscriptions/${id}/status`)).text);
  return { ...server, paceMs, request, send, read, append, close, status };
}
