// The stored form of chats: the fixtures that the Python package reads too, and what a worker writes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { it } from "node:test";

import { AS_JSON, chatWith, ended, holdfast, isEndOf, leftovers, take, work } from "./chats.mjs";
import { create, range, read } from "./cluster.mjs";

const { joinDeltas, restOf, sizeOf } = await import(new URL("chat_values.js", import.meta.resolve("@holdfast/client")));
const fixtures = JSON.parse(readFileSync(new URL("chats.json", import.meta.url), "utf8"));

async function store({ name, contentType, values, closeReason }) {
  const closed = closeReason && { "stream-closed": "true", ...(closeReason !== "complete" && { "stream-close-reason": closeReason }) };
  const body = contentType === "text/plain" ? values.join("") : JSON.stringify(values);
  const response = await holdfast.fetch(holdfast.url(name), { method: "PUT", headers: { "content-type": contentType, ...closed }, body });
  assert(response.ok, await response.text());
}

/** Returns integers below a bound, which the seed determines. */
function randomOf(seed) {
  let state = seed;
  return (bound) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return (state >>> 16) % bound;
  };
}

/** Splits strings and deltas into their UTF-16 units, so that any two ways to join them are equal. */
function unitsOf(values) {
  return values.flatMap((value) => {
    const field = ["delta", "text"].find((name) => typeof value?.[name] === "string");
    if (typeof value === "string") return value.split("");
    return field ? value[field].split("").map((unit) => ({ ...value, [field]: unit })) : [value];
  });
}

export function layout() {
  for (const { name, chat: stream, messages, streams, turns, title, next, conversation } of fixtures) {
    it(`reads a stored chat: ${name}`, async (test) => {
      await Promise.all([create(stream, messages), ...streams.map(store)]);
      const chat = holdfast.chat(stream);
      const actual = await chat.read();
      assert.deepEqual(actual, turns.map((turn, index) => ({ ...turn, offset: actual[index]?.offset, next: actual[index]?.next })));
      assert.deepEqual((await holdfast.chats(stream.replace(/\/[^/]*$/, "")).list()).map((listed) => listed.title), [title]);
      if (!next) return;
      if (next.decisions) assert.equal(await chat.decide(next.parent, next.decisions), next.id);
      else await chat.ask(next.id, next.input, { parent: next.parent });
      const calls = [];
      work(test, chat, (given) => (calls.push(given), ["Done."]));
      const events = await take(chat.follow(), isEndOf(next.id));
      assert.deepEqual(calls, [conversation]);
      const followed = events.flatMap(({ answer }) => answer ?? []).slice(0, turns.length);
      assert.deepEqual(followed.map(({ text, closeReason }) => [text, closeReason]), turns.map(({ text, closeReason }) => [text, closeReason]));
    });
  }

  it("stores a question and one record, with joined deltas that keep their field", async (test) => {
    const chat = await chatWith("folded/1", "a");
    const deltas = (field, ...texts) => texts.map((text) => ({ type: "text-delta", id: field, [field]: text }));
    work(test, chat, () => ["a", "b", ...deltas("delta", "c", "d"), ...deltas("text", "e", "f"), [1], null], AS_JSON);
    await ended(chat);
    const [question, record, ...rest] = await read(chat.name);
    const { token } = question;
    assert.match(`${token} ${record.attempt}`, /^[0-9a-f]{24} \d{16}$/);
    assert.deepEqual([question, rest], [{ id: "a", prompt: "a", token }, []]);
    const values = ["ab", ...deltas("delta", "cd"), ...deltas("text", "ef"), [1], null];
    assert.deepEqual(record, { answer: "a", token, closeReason: "complete", attempt: record.attempt, title: "a", values });
    assert.deepEqual(await leftovers(chat), []);
  });

  it("continues any beginning of a buffer in its record, without a gap or a repetition", () => {
    for (const seed of range(1, 501)) {
      const random = randomOf(seed);
      const text = () => ["", "a", "bc", "😀", "é\n", "\ud83d"][random(6)];
      const kinds = [
        text,
        () => ({ type: "text-delta", id: `${random(2)}`, delta: text() }),
        () => ({ type: "reasoning-delta", id: "0", delta: text() }),
        () => ({ type: "text-delta", id: "part", text: text() }),
        () => [{ type: "start-step" }, { type: "reset-step" }, { type: "holdfast-final" }, null, 0, []][random(6)],
      ];
      const buffer = range(0, random(20)).map(() => kinds[random(kinds.length)]());
      const withoutMarks = (values) => values.filter((value) => value?.type !== "holdfast-final");
      const record = JSON.parse(JSON.stringify(joinDeltas(withoutMarks(buffer))));
      for (const length of range(0, buffer.length + 1)) {
        const rest = restOf(record, sizeOf(buffer.slice(0, length)));
        assert.deepEqual(unitsOf(rest), unitsOf(withoutMarks(buffer.slice(length))), `seed ${seed}, after ${length} values`);
      }
    }
  });
}
