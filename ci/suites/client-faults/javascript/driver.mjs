// The driver of the TypeScript package, for every runtime.
import { Holdfast } from "@holdfast/client";

const clients = new Map();
/** The controllers of the running commands, by label. */
const running = new Map();

const describe = (error) => ({ code: error.json?.error?.code ?? error.code ?? null, message: String(error) });

/** A client keeps its handles, because only the appends of one handle share requests. */
const handles = new WeakMap();
function handle(holdfast, stream) {
  if (!handles.has(holdfast)) handles.set(holdfast, new Map());
  const own = handles.get(holdfast);
  if (!own.has(stream)) own.set(stream, holdfast.stream(stream, { warnOnHttp: false }));
  return own.get(stream);
}

async function* pull(call, argument) {
  for (let item; (item = await call("next", argument)) !== null; ) yield item;
}

async function* model(call, label) {
  try {
    yield* pull(call, label);
  } finally {
    if (label) void call("released", label);
  }
}

async function respond({ holdfast, stream, label, idleMs, signal, job, maxAttempts }, call) {
  const options = maxAttempts ? { job, maxAttempts } : { idleTimeoutSeconds: idleMs / 1000, signal };
  return (await holdfast.respond(stream, model(call, label), options)).closeReason;
}

async function read(updates, position, call) {
  for await (const { stream, type, messages, closed, closeReason: outcome } of updates) {
    const values = messages.map(({ value }) => value);
    if (await call("update", { stream, type, values, closed, outcome, position: updates[position] })) break;
  }
}

/** The model of a chat does what `next()` says. */
async function* chatModel(call, model, once) {
  for await (const { value, once: key, status } of pull(call, model)) {
    if (status) throw Object.assign(new Error("the provider has rejected the request"), { status });
    if (key) {
      const result = await once(key, (idempotencyKey) => call("step", { model, key, idempotencyKey }));
      await call("stepped", { model, result });
    } else {
      yield value;
    }
  }
}

const chatOf = ({ holdfast, stream, subscription }) => holdfast.chat(stream, { subscription });

const COMMANDS = {
  connect({ client, urls, timeoutMs, liveTimeoutMs, retryMs }, call) {
    clients.set(client, new Holdfast({ urls, timeoutMs, liveTimeoutMs, retryMs, token: () => call("token"), onRetry() {} }));
  },
  disconnect: ({ client }) => void clients.delete(client),
  reset: ({ holdfast }) => holdfast.resetToken(),
  abort({ target }) {
    running.get(target)?.abort();
    return true;
  },
  create: async ({ holdfast, stream }) => void (await handle(holdfast, stream).create()),
  close: async ({ holdfast, stream }) => void (await handle(holdfast, stream).close()),
  cancel: async ({ holdfast, stream, create }) => (await holdfast.cancel(stream, { create })).closeReason,
  append({ holdfast, stream, value, key, signal }) {
    const text = JSON.stringify(value);
    const bytes = new TextEncoder().encode(text);
    // Half of the appends come from a buffer, which the application reuses at once.
    const stored = handle(holdfast, stream).append(text.length % 2 ? text : bytes, { key, signal });
    bytes.fill(0);
    return stored;
  },
  read: async ({ holdfast, stream, last, signal }) => (await holdfast.read(stream, { last, signal })).map(({ value }) => value),
  async write({ holdfast, stream, signal }, call) {
    const writer = holdfast.writer(stream, { signal });
    const append = (value) => writer.append(value).then(
      (offset) => call("settled", { value, offset }),
      (error) => call("settled", { value, error: describe(error) }),
    );
    const reports = [];
    for await (const values of pull(call)) reports.push(...values.map(append));
    await Promise.all(reports);
    await writer.release();
  },
  respond,
  history: ({ holdfast, stream, from, last, signal }, call) =>
    read(holdfast.history(stream, { from: from ?? undefined, last, signal }), "position", call),
  follow: ({ holdfast, streams, from, last, signal }, call) =>
    read(holdfast.follow({ streams, from: from ?? undefined, last, signal }), "positions", call),
  async subscribe({ holdfast, subscription, pattern, wakeStream, leaseMs, concurrency, maxAttempts }) {
    await holdfast.subscription(subscription).create({
      pattern, wake_stream: wakeStream, start: "now", lease_ttl_ms: leaseMs, concurrency, max_attempts: maxAttempts,
    });
  },
  work({ holdfast, subscription, concurrency, timeoutMs, signal }, call) {
    const shutdown = new AbortController();
    void call("stopped").then(() => shutdown.abort());
    signal?.addEventListener("abort", () => shutdown.abort());
    async function handler({ value }, job) {
      const { stream, generation, attempt } = job;
      const response = await call("job", { stream, value, generation, attempt });
      if (!response) return;
      const { label } = response;
      try {
        void call("responded", { label, result: await respond({ ...response, holdfast, job, signal: job.signal }, call) });
      } catch (error) {
        void call("responded", { label, error: describe(error) });
        if (response.maxAttempts && !response.catchesErrors) throw error;
      }
    }
    return holdfast.work(subscription, handler, { concurrency, timeoutMs, signal: shutdown.signal, onError() {} });
  },
  answer({ holdfast, stream, subscription, contentType }, call) {
    const shutdown = new AbortController();
    void call("stopped").then(() => shutdown.abort());
    async function generate(messages, _, { id: question, turns: branch, once }) {
      const turns = branch.map(({ id, prompt, input = null, decisions = null }) => ({ id, prompt, input, decisions }));
      return chatModel(call, await call("generate", { question, messages, turns }), once);
    }
    return holdfast.answer(stream, generate, { subscription, contentType, signal: shutdown.signal, onError() {} });
  },
  question: (fields) => chatOf(fields).ask(fields.question, fields.input, { parent: fields.parent }),
  decide: (fields) => chatOf(fields).decide(fields.question, fields.decisions),
  delete: (fields) => chatOf(fields).delete(),
  stop: async (fields) => (await chatOf(fields).stop(fields.question)).closeReason,
  async turns(fields) {
    const turns = await chatOf(fields).read();
    return turns.map(({ id, prompt, text, closeReason: outcome = null, finishReason = null }) =>
      ({ id, prompt, text, outcome, finishReason }));
  },
  async events(fields, call) {
    for await (const event of chatOf(fields).follow({ after: fields.after })) if (await call("event", event)) break;
  },
};

function signalOf({ label, deadlineMs }) {
  if (deadlineMs !== undefined) return AbortSignal.timeout(deadlineMs);
  if (label) running.set(label, new AbortController());
  return running.get(label)?.signal;
}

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
      const result = await COMMANDS[op]({ ...fields, holdfast: clients.get(fields.client), signal: signalOf(fields) }, call);
      send({ id, result: result ?? null });
    } catch (error) {
      send({ id, error: describe(error) });
    } finally {
      running.delete(fields.label);
    }
  };
}

/** The same over a WebSocket, for runtimes without standard input. */
export function driveOver(socket) {
  const receive = drive((line) => socket.send(line));
  socket.addEventListener("message", ({ data }) => void receive(data));
  globalThis.addEventListener("unhandledrejection", ({ reason }) => socket.close(4000, String(reason).slice(0, 100)));
}
