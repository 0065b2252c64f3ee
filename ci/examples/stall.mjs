// Loaded into the server of the example `ai-answer` (node --import). After the first words of an answer, it delays further appends until the
// file $RESUME_FILE exists, so that the check can reload the page in the middle of the answer on a machine of any speed.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const BYTES_BEFORE_STALL = 80;

const send = globalThis.fetch;
let appended = 0;

globalThis.fetch = async (url, options) => {
  if (options?.method === "POST" && options.body) {
    while (appended >= BYTES_BEFORE_STALL && !existsSync(process.env.RESUME_FILE)) await sleep(20);
    appended += Buffer.byteLength(options.body);
  }
  return send(url, options);
};
