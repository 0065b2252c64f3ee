// Receives the webhooks of the subscription `shipping`, and prints the new messages of its streams.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";

import { Holdfast } from "@holdfast/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN, PORT = 8080 } = process.env;
const BODY_BYTES_MAX = 1 << 20;

// A wake carries offsets, not data. The receiver reads the data with its own token.
const holdfast = new Holdfast({ urls: HOLDFAST_URL, token: HOLDFAST_TOKEN });

async function respond(request) {
  if (!(Number(request.headers["content-length"]) <= BODY_BYTES_MAX)) return [413, { error: "missing or excessive Content-Length" }];
  const signature = request.headers["webhook-signature"];
  const webhook = await holdfast.verifyWebhook({ subscription: "shipping", signature, body: await buffer(request) });
  return [200, await holdfast.handleWebhook(webhook, ({ value }, { stream }) => console.log(stream, JSON.stringify(value)))];
}

createServer(async (request, response) => {
  const [status, body] = await respond(request).catch((error) => {
    console.error(error.message);
    // The cluster retries with backoff, and does not count 503 as an attempt.
    return error.code === "invalid_webhook" ? [401, { error: "invalid webhook" }] : [503, { error: "unavailable" }];
  });
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}).listen(PORT, "127.0.0.1", () => console.log(`Listening on http://127.0.0.1:${PORT}/`));
