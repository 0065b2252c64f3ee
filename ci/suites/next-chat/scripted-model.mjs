// Replaces the model of the example. Each step connects to the test, and streams the parts that it sends as lines.
import { connect } from "node:net";
import { createInterface } from "node:readline";

import { MockLanguageModelV4 } from "ai/test";

async function* partsOf(input) {
  for await (const line of createInterface({ input })) yield JSON.parse(line);
}

export const model = new MockLanguageModelV4({
  async doStream({ abortSignal }) {
    const input = connect({ host: "127.0.0.1", port: Number(process.env.MODEL_PORT) });
    // Only the signal ends an unfinished step, so the test sees whether it reaches the model.
    abortSignal.addEventListener("abort", () => input.end());
    return { stream: ReadableStream.from(partsOf(input)) };
  },
});
