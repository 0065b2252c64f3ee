// A wait ends at its deadline, unless it makes progress.
import assert from "node:assert/strict";
import { test } from "node:test";

import { DEADLINE_MS, until } from "./wait.mjs";

/** Each poll takes half of the deadline, and the tenth succeeds. Only the first `steps` make progress. */
function wait(context, steps) {
  let polls = 0;
  context.mock.method(performance, "now", () => (polls * DEADLINE_MS) / 2);
  return until("the tenth poll", () => ++polls === 10, 0, () => Math.min(polls, steps));
}

test("progress renews the deadline", async (context) => assert.equal(await wait(context, 10), true));
test("a wait times out after its last progress", (context) => assert.rejects(wait(context, 5), /timed out/));
