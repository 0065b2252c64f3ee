// Single nodes with settings of their own. They stop when the test ends.
import { createHmac } from "node:crypto";

import { Server } from "./client.mjs";

export const JWT_ACCESS = { jwt_secret: "$JWT_SECRET", jwt_issuer: "test", jwt_audience: "holdfast", jwt_leeway: "0s" };

export async function startNode(test, name, settings) {
  const node = await Server.create(name, settings);
  test.after(() => node.kill());
  await node.start();
  await node.ready();
  return node;
}

export function sign(sub, scope, seconds = 600) {
  const claims = { iss: "test", aud: "holdfast", sub, scope, exp: Math.ceil(Date.now() / 1000) + seconds };
  const signed = [{ alg: "HS256" }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  return `${signed}.${createHmac("sha256", process.env.JWT_SECRET).update(signed).digest("base64url")}`;
}
