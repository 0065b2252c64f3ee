// A model of the requests that the official proxy (@durable-streams/proxy 0.1) sends to a stream server. It does not run that product.
// The proxy stores each upstream response in a binary stream below /v1/streams, and relays the reads of the official client.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { stream } from "@durable-streams/client";
import { edgeUrl, storageUrls } from "./cluster.mjs";

const path = `/v1/streams/${randomUUID()}`;
const binary = { "content-type": "application/octet-stream" };
const chunks = ["Red", " or", " grün"].map((delta) => `data: ${JSON.stringify({ delta })}\r\n\r\n`);

/** Sends one request, which must get the status `expected`. Returns the response's headers. */
async function request(method, expected, options) {
  const response = await fetch(edgeUrl + path, { method, ...options });
  assert.equal(response.status, expected, `${method} ${path}: ${response.status} ${await response.text()}`);
  return response.headers;
}

/** Reads to the end of the closed stream. */
async function readAll(response) {
  return new Response(response.bodyStream()).text();
}

await request("PUT", 201, { headers: { ...binary, "stream-ttl": "86400" } });
const afterFirst = (await request("POST", 204, { headers: binary, body: chunks[0] })).get("stream-next-offset");
const live = readAll(await stream({ url: edgeUrl + path, offset: "-1", live: "sse" }));
for (const body of chunks.slice(1)) await request("POST", 204, { headers: binary, body });
await request("POST", 204, { headers: { "stream-closed": "true" } });
assert.equal(await live, chunks.join(""));

// A client resumes from its offset, on any node.
for (const url of storageUrls) {
  for (const live of [false, "long-poll", "sse"]) {
    assert.equal(await readAll(await stream({ url: url + path, offset: afterFirst, live })), chunks.slice(1).join(""));
  }
}

const metadata = await request("HEAD", 200);
assert.deepEqual([metadata.get("stream-closed"), metadata.get("stream-ttl")], ["true", "86400"]);
await request("DELETE", 204);
await request("HEAD", 404);
console.log("proxy-requests: a modelled response was stored below /v1/streams, followed, resumed and deleted");
