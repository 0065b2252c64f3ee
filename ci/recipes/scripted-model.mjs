// Replaces the model of docs/chat.md. Each call connects to the test, and does what that sends: see `ModelCall`.
import { connect } from "node:net";
import { createInterface } from "node:readline";

import * as guide from "./guide_model.js";

export async function* generate(messages, signal) {
  // Only the signal closes the connection, so the test sees whether the guide passes it on.
  const input = connect({ host: "127.0.0.1", port: Number(process.env.MODEL_PORT) });
  signal.addEventListener("abort", () => input.end());
  input.write(`${JSON.stringify(messages)}\n`);
  for await (const line of createInterface({ input })) {
    const [command, text] = JSON.parse(line);
    if (command === "fail") throw new Error("a scripted error of the model");
    if (command === "finish") return;
    if (command === "delegate") return yield* guide.generate(messages, signal);
    yield text;
  }
}
