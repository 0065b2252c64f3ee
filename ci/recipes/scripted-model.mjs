// Replaces the model of docs/chat.md. Each call connects to the test, and does what that sends: see `ModelCall`.
import { connect } from "node:net";
import { createInterface } from "node:readline";

import * as guide from "./guide_model.js";

export async function* generate(messages, signal) {
  const input = connect({ host: "127.0.0.1", port: Number(process.env.MODEL_PORT) });
  // Only the signal ends an unfinished call, so the test sees whether the guide passes it on.
  signal.addEventListener("abort", () => input.end());
  input.write(`${JSON.stringify(messages)}\n`);
  for await (const line of createInterface({ input })) {
    const [command, text] = JSON.parse(line);
    if (command === "fail") throw new Error("a scripted error of the model");
    if (command === "finish") return void input.destroy();
    if (command === "delegate") return yield* guide.generate(messages, signal);
    yield text;
  }
}
