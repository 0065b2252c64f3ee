// A loop of a program, which may be left and then resumed from its position by either client.
import { setTimeout as sleep } from "node:timers/promises";

export async function runLoop(execution, client, { kind, streams, last, resume, pauseMs, interruption }) {
  const mayEndEarly = Boolean(interruption && !resume);
  const readers = streams.map((stream) => ({ stream, last, mayEndEarly, beganAt: execution.now(), updates: [] }));
  execution.history.readers.push(...readers);
  const hasEnded = () => readers.every(({ updates }) => updates.some(({ outcome }) => outcome));
  let from = null;

  function iterate(owner, remaining, fields) {
    const selection = kind === "follow" ? { streams } : { stream: streams[0] };
    return owner.call(kind, { ...selection, from, last, ...fields }, {
      async update({ stream, type, values, closed, outcome, position }) {
        const { updates } = readers.find((reader) => execution.path(reader.stream) === stream);
        updates.push({ at: execution.now(), type, values, outcome: closed ? outcome ?? "unreported" : undefined });
        from = position;
        if (pauseMs) await sleep(pauseMs);
        return --remaining === 0 || (kind === "follow" && hasEnded());
      },
    }, ({ label }) => readers.forEach((reader) => { reader.call = label; }));
  }

  await iterate(client, resume?.afterUpdates ?? Infinity, { interruption });
  if (resume && !hasEnded()) await iterate(execution.clients[resume.client], Infinity);
}
