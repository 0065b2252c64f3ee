// Receives the webhooks of the subscription `shipping`, and prints the new messages of its streams.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";

import { Verifier } from "./signature.mjs";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN, PORT = 8080 } = process.env;
const SUBSCRIPTION = "shipping";
const BODY_BYTES_MAX = 1 << 20;

const verifier = new Verifier(`${HOLDFAST_URL}/v1/stream/__ds/jwks.json`);
const headers = HOLDFAST_TOKEN ? { authorization: `Bearer ${HOLDFAST_TOKEN}` } : {};

/**
 * A wake carries offsets, not data. The receiver reads the data with its own token.
 * @param {{path: string, acked_offset: string, tail_offset: string, incarnation?: string}} link
 */
async function printPending({ path, acked_offset, tail_offset, incarnation }) {
  const url = `${HOLDFAST_URL}/v1/stream/${path.split("/").map(encodeURIComponent).join("/")}`;
  for (let offset = acked_offset; offset < tail_offset;) {
    const response = await fetch(`${url}?offset=${offset}&before=${tail_offset}`, {
      headers: { ...headers, ...(incarnation && { "stream-incarnation": incarnation }) },
    });
    const earliest = response.headers.get("stream-earliest-offset");
    if (response.status === 410 && earliest > offset) {
      console.error(`${path}: the messages before ${earliest} were trimmed`);
      offset = earliest;
      continue;
    }
    // The stream was deleted or recreated. A new one comes in a wake of its own.
    if ([404, 410, 412].includes(response.status)) return;
    if (!response.ok) throw new Error(await response.text());
    for (const message of await response.json()) console.log(path, JSON.stringify(message));
    offset = response.headers.get("stream-next-offset");
  }
}

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<[status: number, body: object]>}
 */
async function respond(request) {
  if (!(Number(request.headers["content-length"]) <= BODY_BYTES_MAX)) return [413, { error: "missing or excessive Content-Length" }];
  const body = await buffer(request);
  if (!(await verifier.isAuthentic(request.headers["webhook-signature"], body))) return [401, { error: "invalid signature" }];
  const wake = JSON.parse(body);
  // One key signs for all subscriptions of the cluster, including those that other users point at this URL.
  if (wake.subscription_id !== SUBSCRIPTION) return [403, { error: "unknown subscription" }];
  const failed = [];
  for (const link of wake.streams.filter((link) => link.has_pending)) {
    await printPending(link).catch((error) => failed.push({ stream: link.path, error: error.message }));
  }
  // Acknowledges every other stream up to its tail_offset. A failed one backs off alone.
  return [200, { done: true, failed }];
}

createServer(async (request, response) => {
  const [status, body] = await respond(request).catch((error) => {
    console.error(error.message);
    // The cluster retries with backoff.
    return [500, { error: "internal error" }];
  });
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}).listen(PORT, "127.0.0.1", () => console.log(`Listening on http://127.0.0.1:${PORT}/`));
