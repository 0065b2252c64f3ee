// `answer()`, `chat()` and `chats()`. The topics mostly wait for backoffs and polls, so they run at once.
import { describe } from "node:test";

import { answering } from "./chat-answering.mjs";
import { attempts } from "./chat-attempts.mjs";
import { branches } from "./chat-branches.mjs";
import { cleanup } from "./chat-cleanup.mjs";
import { layout } from "./chat-layout.mjs";
import { reading } from "./chat-reading.mjs";
import { patient } from "./patience.mjs";

describe("chats", { concurrency: true, timeout: 300_000 }, patient(() => {
  for (const topic of [answering, attempts, branches, cleanup, layout, reading]) describe(topic.name, { concurrency: 6 }, topic);
}));
