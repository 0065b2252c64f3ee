// The driver of the TypeScript package, for every runtime.
import { Holdfast } from "@holdfast/client";

let holdfast;

const describe = (error) => ({ code: error.json?.error?.code ?? error.code ?? null, message: String(error) });
const handle = (stream) => holdfast.stream(stream, { warnOnHttp: false });

async function* pull(call) {
  for (let item; (item = await call("next")) !== null; ) yield item;
}

async function read(updates, position, call) {
  for await (const { stream, type, messages, closed, closeReason: outcome } of updates) {
    const values = messages.map(({ value }) => value);
    if (await call("update", { stream, type, values, closed, outcome, position: updates[position] })) break;
  }
}

const COMMANDS = {
  connect: (options, call) => (holdfast = new Holdfast({ ...options, token: () => call("token") })),
  create: ({ stream }) => handle(stream).create(),
  close: ({ stream }) => handle(stream).close(),
  append: ({ stream, value }) => handle(stream).append(JSON.stringify(value)),
  async write({ stream }, call) {
    const writer = holdfast.writer(stream);
    const append = (value) => writer.append(value).then(
      (offset) => call("settled", { value, offset }),
      (error) => call("settled", { value, error: describe(error) }),
    );
    const reports = [];
    for await (const values of pull(call)) reports.push(...values.map(append));
    await Promise.all(reports);
    await writer.release();
  },
  respond: ({ stream, idleMs }, call) => holdfast.respond(stream, pull(call), { idleTimeoutSeconds: idleMs / 1000 }),
  history: ({ stream, from }, call) => read(holdfast.history(stream, { from: from ?? undefined }), "position", call),
  follow: ({ streams, from }, call) => read(holdfast.follow({ streams, from: from ?? undefined }), "positions", call),
  subscribe: ({ subscription, pattern, wakeStream, leaseMs, concurrency, maxAttempts }) =>
    holdfast.subscription(subscription).create({
      pattern, wake_stream: wakeStream, lease_ttl_ms: leaseMs, concurrency, max_attempts: maxAttempts,
    }),
  work({ subscription, concurrency }, call) {
    const shutdown = new AbortController();
    void call("stopped").then(() => shutdown.abort());
    const handler = ({ value }, { stream, generation, attempt }) => call("job", { stream, value, generation, attempt });
    return holdfast.work(subscription, handler, { concurrency, signal: shutdown.signal, onError() {} });
  },
};

/** Takes the function that sends a line, and returns the one that receives a line. */
export function drive(sendLine) {
  const send = (message) => sendLine(JSON.stringify(message));
  const calls = [];
  return async (line) => {
    const { id, op, reply, ...fields } = JSON.parse(line);
    if (!op) return calls[reply - 1](fields);
    async function call(name, argument) {
      const { result, error } = await new Promise((resolve) => send({ id, call: calls.push(resolve), name, argument }));
      if (error) throw new Error(error);
      return result;
    }
    try {
      await COMMANDS[op](fields, call);
      send({ id, result: null });
    } catch (error) {
      send({ id, error: describe(error) });
    }
  };
}

/** The same over a WebSocket, for runtimes without standard input. */
export function driveOver(socket) {
  const receive = drive((line) => socket.send(line));
  socket.addEventListener("message", ({ data }) => void receive(data));
  globalThis.addEventListener("unhandledrejection", ({ reason }) => socket.close(4000, String(reason).slice(0, 100)));
}
