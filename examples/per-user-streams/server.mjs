// The application backend: it signs users in, creates their streams, and issues short-lived tokens. Notes never pass through it.
import { createHmac, randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";

import { Holdfast } from "@holdfast/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", JWT_SECRET, PORT = 8080 } = process.env;
const TOKEN_SECONDS = Number(process.env.TOKEN_SECONDS ?? 60);
const ORIGIN = `http://127.0.0.1:${PORT}`;
const USERS = ["ann", "anna", "bob"];
/** The page's script, and the modules of its two packages. */
const SCRIPT = /^\/(page\.mjs|node_modules\/@[\w-]+\/client\/dist\/[\w-]+\.js)$/;

/** The user of each session id. */
const sessions = new Map();

function signToken(claims) {
  const exp = Math.floor(Date.now() / 1000) + TOKEN_SECONDS;
  const parts = [{ alg: "HS256", typ: "JWT" }, { iss: "notes-backend", aud: "holdfast", exp, ...claims }];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", JWT_SECRET).update(signed).digest("base64url")}`;
}

/** Succeeds if the stream exists. Users have no create permission, so this token has it as a scope. With `=`, no user name can widen that. */
async function createNotes(user) {
  const token = signToken({ sub: user, scope: `create:=users/${user}/notes` });
  await new Holdfast({ urls: HOLDFAST_URL, token, retryMs: 3000 }).stream(`users/${user}/notes`).create();
}

async function handle(request, response) {
  const send = (status, body, headers) =>
    response.writeHead(status, { "content-type": "text/plain", "cache-control": "no-store", ...headers }).end(body);
  const { pathname, searchParams } = new URL(request.url, ORIGIN);
  if (request.method === "GET" && (pathname === "/" || SCRIPT.test(pathname))) {
    // The node permits exactly this origin, and `localhost` is a different one.
    if (request.headers.host !== `127.0.0.1:${PORT}`) return send(302, "", { location: ORIGIN });
    const [type, file] = pathname === "/" ? ["text/html", "index.html"] : ["text/javascript", `.${pathname}`];
    return send(200, await readFile(new URL(file, import.meta.url)), { "content-type": type });
  }
  if (request.method !== "POST") return send(404, "not found");
  if (request.headers.origin !== ORIGIN) return send(403, "cross-origin request");
  const session = request.headers.cookie?.match(/(?:^|; )session=([\w-]+)/)?.[1];
  switch (pathname) {
    case "/sign-in": {
      // Replace this with your own authentication.
      const user = searchParams.get("user");
      if (!USERS.includes(user)) return send(401, "unknown user");
      await createNotes(user);
      const id = randomUUID();
      sessions.delete(session);
      sessions.set(id, user);
      return send(204, "", { "set-cookie": `session=${id}; HttpOnly; SameSite=Strict; Path=/` });
    }
    case "/sign-out":
      sessions.delete(session);
      return send(204, "");
    case "/token": {
      const user = sessions.get(session);
      if (!user) return send(401, "not signed in");
      const grant = { user, token: signToken({ sub: user }), server: HOLDFAST_URL };
      return send(200, JSON.stringify(grant), { "content-type": "application/json" });
    }
    default:
      return send(404, "not found");
  }
}

if (!JWT_SECRET) {
  console.error("JWT_SECRET is not set. Use the node's secret: JWT_SECRET=$(cat jwt.secret) npm start");
  process.exit(1);
}
await fetch(`${HOLDFAST_URL}/healthz`).catch(() => {
  console.error(`Cannot connect to ${HOLDFAST_URL}. Start the node as README.md describes.`);
  process.exit(1);
});

createServer((request, response) => {
  handle(request, response).catch((error) => {
    console.error(error.message);
    response.writeHead(502, { "content-type": "text/plain" }).end("the request failed: see the backend's log");
  });
}).listen(PORT, "127.0.0.1", () => console.log(`Open ${ORIGIN}/`));
