// Parents, decisions and forks.
import assert from "node:assert/strict";
import { it } from "node:test";

import { AS_JSON, atFirst, chatWith, echo, ended, holdfast, leftovers, shows, stalling, summary, watched, work } from "./chats.mjs";
import { create, read, remove, trim } from "./cluster.mjs";

const approval = (approved, toolCallId = "order") => [{ toolCallId, approved }];
const WAITING = [
  { type: "tool-input-available", toolCallId: "order", toolName: "order", input: {} },
  { type: "tool-approval-request", toolCallId: "order", approvalId: "1" },
  { type: "tool-input-available", toolCallId: "locate", toolName: "locate", input: {} },
];

/** A chat whose answer to `a` waits for an approval, and for a tool of the page. `continued` gets the decisions. */
async function waitingChat(test, name) {
  const chat = await chatWith(name, "a");
  const continued = [];
  work(test, chat, (_, __, { decisions, input }) => (decisions ? (continued.push([decisions, input]), ["Done."]) : WAITING), AS_JSON);
  await ended(chat);
  return { chat, continued };
}

export function branches() {
  it("follows a parent that is many pages back", async (test) => {
    const chat = await chatWith("edited/1", "a");
    await chat.ask("b", "b", { parent: null });
    for (let index = 0; index < 20; index++) await chat.rename(`Title ${index}`);
    await chat.ask("c", "c", { parent: "a" });
    work(test, chat, echo, { turns: 1 });
    assert.deepEqual(await ended(chat), [["a", "u:a", "complete"], ["b", "u:b", "complete"], ["c", "u:a a:u:a u:c", "complete"]]);
  });

  it("rejects an unknown parent, also if the chat is replaced meanwhile, but not a trimmed one", async () => {
    const chat = holdfast.chat("orphaned/1");
    await assert.rejects(chat.ask("b", "b", { parent: "a" }), { code: "parent_not_found" });
    await chat.ask("a", "a");
    const client = watched(atFirst(/^POST/, () => remove(chat.name).then(() => chat.ask("other", "other"))));
    await assert.rejects(client.chat(chat.name).ask("b", "b", { parent: "a" }), { code: "parent_not_found" });
    await trim(chat.name);
    await chat.ask("b", "b", { parent: "other" });
    assert.deepEqual(summary(await chat.read()), [["b", "", undefined]]);
  });

  it("counts only the first of concurrent decisions", async (test) => {
    const { chat, continued } = await waitingChat(test, "decided/1");
    const votes = [true, false, true, false, true, false];
    const results = await Promise.all(votes.map((vote) => chat.decide("a", approval(vote), { input: vote }).catch(({ code }) => code)));
    const first = votes[results.indexOf("decision-0")];
    assert.deepEqual(results, votes.map((vote) => (vote === first ? "decision-0" : "already_decided")));
    assert.deepEqual(await ended(chat), [["a", "", "complete"], ["decision-0", "Done.", "complete"]]);
    assert.equal(await chat.decide("a", approval(first)), "decision-0");
    assert.deepEqual([await leftovers(chat), continued], [[], [[approval(first), first]]]);
  });

  it("accepts a decision only for a call that waits for it", async (test) => {
    const queued = await chatWith("unready/1", "a");
    await assert.rejects(queued.decide("a", approval(true)), { code: "call_not_open" });
    const { chat } = await waitingChat(test, "premature/1");
    await assert.rejects(chat.decide("b", approval(true)), { code: "parent_not_found" });
    for (const id of ["unknown", "locate"]) await assert.rejects(chat.decide("a", approval(true, id)), { code: "call_not_open" });
    const second = await chat.decide("a", approval(false));
    await ended(chat);
    await assert.rejects(chat.decide(second, approval(true)), { code: "call_not_open" });
    const third = await chat.decide(second, [{ toolCallId: "locate", output: null }]);
    assert.deepEqual((await ended(chat)).map(([id]) => id), ["a", second, third]);
  });

  it("stores no second decision if the first is trimmed", async (test) => {
    const { chat } = await waitingChat(test, "forgotten/1");
    const client = watched(atFirst(/"decisions"/, () => chat.decide("a", approval(false)).then(() => trim(chat.name))));
    await assert.rejects(client.chat(chat.name).decide("a", approval(true)), { code: "parent_not_found" });
  });

  it("forks a chat with its answers, which outlast the source", async (test) => {
    const source = holdfast.chat("branched/1");
    await create(source.name, [{ id: "old", prompt: "old" }]);
    await chatWith(source.name, "a", "stopped", "omitted");
    await source.stop("stopped");
    const calls = [];
    work(test, source, (messages, _, { id }) => (calls.push(id), id === "b" ? echo(messages) : [id.toUpperCase()]));
    await ended(source);
    const target = holdfast.chat("branched/2");
    for (let round = 0; round < 2; round++) await source.fork(target.name, { at: "stopped" });
    await source.delete();
    await target.ask("b", "b");
    const inherited = [["old", "OLD", "complete"], ["a", "A", "complete"], ["stopped", "", "cancelled"]];
    assert.deepEqual(await ended(target), [...inherited, ["b", "u:old a:OLD u:a a:A u:stopped a:[The user stopped this answer.] u:b", "complete"]]);
    assert.deepEqual([calls, await leftovers(source)], [["old", "a", "omitted", "b"], []]);
    assert.doesNotMatch(JSON.stringify(await read(target.name)), /omitted/i);
    await assert.rejects(target.fork("branched/3", { at: "omitted" }), { code: "question_not_found" });
    await assert.rejects(source.fork("branched/3"), { code: "question_not_found" });
  });

  it("abandons an open answer in a fork, and leaves it running in the source", async (test) => {
    const source = await chatWith("split/1", "a");
    work(test, source, (messages, _, { id }) => (id === "a" ? stalling("So far") : echo(messages)));
    await shows(source, "So far");
    await source.fork("split/whole");
    await holdfast.fork(source.name, "split/plain");
    for (const [name, text, answer] of [["split/whole", "So far", "So far"], ["split/plain", "", "[There was no answer.]"]]) {
      const target = await chatWith(name, "b");
      assert.equal((await target.stop("a")).closeReason, "abandoned");
      assert.deepEqual(await ended(target), [["a", text, "abandoned"], ["b", `u:a a:${answer} u:b`, "complete"]]);
    }
    assert.deepEqual(summary(await source.read()), [["a", "So far", undefined]]);
    await source.stop("a");
  });
}
