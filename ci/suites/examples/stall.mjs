// Loaded into the server of the example `ai-answer` (node --import). After the first words of an answer, it prolongs the model's pauses until the
// file $RESUME_FILE exists, so that the check can reload the page in the middle of the answer on a machine of any speed.
import { existsSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers/promises";

const WORDS_BEFORE_STALL = 15;

const sleep = timers.setTimeout;
let words = 0;

// npm, which starts the server, loads this file too.
if (process.argv[1].endsWith("server.mjs")) {
  timers.setTimeout = async (...pause) => {
    do await sleep(...pause);
    while (words >= WORDS_BEFORE_STALL && !existsSync(process.env.RESUME_FILE));
    words++;
  };
  syncBuiltinESMExports();
}
