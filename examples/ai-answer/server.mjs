// Appends the words of an answer to a stream while the model produces them, and serves the page that follows it.
import { randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN, PAGE_TOKEN, PORT = 8080 } = process.env;
/** The modules of the page's two packages. */
const SCRIPT = /^\/node_modules\/@[\w-]+\/client\/dist\/[\w-]+\.js$/;
const STOP = /^\/(answers\/[\w-]+)\/stop$/;
/** A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`. */
const LOCAL_HOST = /^(127\.0\.0\.1|localhost)(:\d+)?$/;

const holdfast = new Holdfast({ urls: HOLDFAST_URL, token: HOLDFAST_TOKEN });
const file = (path) => readFile(new URL(`.${path}`, import.meta.url));

/** Put your model here: anything that yields text. */
async function* model(question, signal) {
  const answer = `You asked: “${question}” This server appends each word to a stream as soon as it has it. ` +
    "The page reads the stream, not this server. " +
    "So you can reload the page in the middle of a sentence, or open it in a second window, and miss nothing.";
  for (const word of answer.split(/(?<= )/)) {
    await sleep(150, undefined, { signal });
    yield word;
  }
}

/** Resolves with the id of the answer once its stream exists. The model continues in the background. */
function answer(question) {
  const id = randomUUID();
  return new Promise((resolve, reject) => {
    const options = { idleTimeoutSeconds: 10, ttlSeconds: 86400, onCreated: () => resolve(id) };
    holdfast.respond(`answers/${id}`, (signal) => model(question, signal), options).catch((error) => {
      console.error(`${id}: ${error.message}`);
      reject(error);
    });
  });
}

await fetch(`${HOLDFAST_URL}/healthz`).catch(() => {
  console.error(`No node answers at ${HOLDFAST_URL}. Start one: holdfast serve`);
  process.exit(1);
});

createServer(async (request, response) => {
  const send = (status, type, body) => response.writeHead(status, { "content-type": type }).end(body);
  const { host, origin } = request.headers;
  try {
    if (!LOCAL_HOST.test(host) || (origin && origin !== `http://${host}`)) {
      send(403, "text/plain", "request from another site");
    } else if (request.method === "POST" && request.url === "/answers") {
      send(201, "text/plain", await answer(await text(request)));
    } else if (request.method === "POST" && STOP.test(request.url)) {
      // Any instance of this server can stop an answer, not only the one that writes it.
      const { closeReason } = await holdfast.cancel(STOP.exec(request.url)[1]);
      send(200, "text/plain", closeReason);
    } else if (request.url === "/settings") {
      send(200, "application/json", JSON.stringify({ urls: HOLDFAST_URL, token: PAGE_TOKEN }));
    } else if (request.url === "/") {
      send(200, "text/html", await file("/index.html"));
    } else if (SCRIPT.test(request.url)) {
      send(200, "text/javascript", await file(request.url));
    } else {
      send(404, "text/plain", "not found");
    }
  } catch (error) {
    send(502, "text/plain", error.message);
  }
}).listen(PORT, "127.0.0.1", () => console.log(`Open http://127.0.0.1:${PORT}/`));
