// Seeded property tests of the console's parsers, which run in the browser.
import assert from "node:assert/strict";

/** Returns the inputs that violate a property. */
async function violations() {
  const { rejoin, split, textOf } = await import("/cluster/records.js");
  const { parsePosition } = await import("/cluster/position.js");
  const { format } = await import("/cluster/formats.js");
  let state = 1;
  const below = (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
  const pick = (choices) => choices[below(choices.length)];
  const several = (limit, make) => Array.from({ length: below(limit) }, make);
  const encode = (text) => new TextEncoder().encode(text);
  const string = () => several(6, () => pick(['"', "\\", "]", "}", ",", ":", "é", "🎉", ',"next":', ',"value":'])).join("");
  const value = (depth) => pick([
    string, () => below(1000), () => null,
    () => several(depth, () => value(depth - 1)),
    () => Object.fromEntries(several(depth, () => [pick(["next", "value", string()]), value(depth - 1)])),
  ])();
  const found = [];
  const expect = (holds, input) => holds || found.push(input);

  for (let round = 0; round < 200; round++) {
    // Messages come out of their envelopes unchanged, and an expanded message is the same JSON.
    const messages = several(5, () => value(4));
    const body = JSON.stringify(messages.map((value, at) => ({ offset: `0${at}`, time: null, value, next: `0${at + 1}` })));
    const records = split(encode(body), 0, "json");
    const displayed = (record) => JSON.parse(format(record, "json", true).map((part) => part.textContent ?? part).join(""));
    expect(records.every(({ offset, next, json }, at) => offset === at && next === at + 1 && json === JSON.stringify(messages[at])), body);
    expect(JSON.stringify(records.map(displayed)) === JSON.stringify(messages), body);

    // Wherever a response ends, the rows cover the bytes, and no character is split.
    const text = several(8, () => pick(["\n", "a", "é", "🎉".repeat(below(1200))])).join("");
    const bytes = encode(text);
    const cut = below(bytes.length + 1);
    for (const kind of ["text", "hex"]) {
      const [left, right] = [split(bytes.subarray(0, cut), 0, kind), split(bytes.subarray(cut), cut, kind)];
      const joined = rejoin(left.at(-1), right[0], kind);
      const rows = joined ? [...left.slice(0, -1), ...joined, ...right.slice(1)] : [...left, ...right];
      const isCovered = rows.every(({ offset }, at) => offset === (rows[at - 1]?.next ?? 0)) && (rows.at(-1)?.next ?? 0) === bytes.length;
      const isWhole = kind === "hex" ? rows.every(({ offset }) => offset % 16 === 0) : rows.map(textOf).join("") === text;
      expect(isCovered && isWhole, `${kind}, round ${round}`);
    }

    // A position is rejected, or can be sent to a node.
    const pieces = ["2026-12-01", "9999-12-31", "23:59", "25:61", "T", " ", "Z", "-14:00", "9".repeat(25), "7", "d"];
    const input = several(5, () => pick(pieces)).join("");
    const { offset = 0, time = new Date(0) } = parsePosition(input, 1e12) ?? {};
    expect(Number.isSafeInteger(offset) && /^\d{4}-/.test(time.toJSON()), input);
  }
  for (const input of ["9".repeat(25), "9999-12-31 23:59-14:00"]) expect(parsePosition(input, 1e12) === undefined, input);
  for (const input of ["3 minutes ago", "180S", "2001-09-09T02:43:40+0100"]) {
    expect(parsePosition(input, 1e12)?.time.getTime() === 1e12 - 180_000, input);
  }
  return found;
}

/** @param {import("./harness.mjs").Node} node */
export async function parsers(node) {
  const page = await node.open("#/missing");
  assert.deepEqual(await page.evaluate(violations), []);
}
