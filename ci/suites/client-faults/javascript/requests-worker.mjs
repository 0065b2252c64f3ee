// The Worker of requests.test.mjs. The path of a request names an action, and its query the client.
import { Holdfast } from "@holdfast/client";
import { createResumableStreamContext } from "@holdfast/client/resumable-stream";

/** What an application keeps in module variables, by the URL of its link. */
const applications = new Map();

function applicationOf(link, stream) {
  if (!applications.has(link)) {
    const token = async () => (await fetch(`${link}/token`)).text();
    // Without a time limit, a wait for the work of a cancelled request would never end.
    const holdfast = new Holdfast({ urls: link, token, timeoutMs: Infinity });
    const context = createResumableStreamContext({ holdfast, waitUntil: null });
    applications.set(link, { holdfast, context, stream, handle: holdfast.stream(stream), chat: holdfast.chat(stream) });
  }
  return applications.get(link);
}

async function* model(tokens, pauseMs) {
  for (let token = 0; token < tokens; token++) {
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    yield `${token} `;
  }
}

async function firstValue(updates) {
  for await (const { messages } of updates) {
    if (messages.length > 0) return messages[0].value;
  }
}

const ACTIONS = {
  append: ({ handle }) => handle.append("1"),
  read: ({ holdfast, stream }) => holdfast.read(stream),
  respond: ({ holdfast }) => holdfast.respond(`responses/${crypto.randomUUID()}`, model(2, 1)),
  ask: ({ chat }) => chat.ask(crypto.randomUUID(), "why?"),
  history: ({ holdfast, stream }) => firstValue(holdfast.history(stream)),
  follow: ({ holdfast, stream }) => firstValue(holdfast.follow({ streams: [stream, `${stream}-missing`] })),
  resetToken: ({ holdfast }) => holdfast.resetToken(),
  useWriter: ({ writer }) => writer.append(1),

  async resumable({ context }) {
    const chunks = await context.createNewResumableStream(crypto.randomUUID(), () => ReadableStream.from(model(2, 1)));
    return Array.fromAsync(chunks);
  },

  /** Fetches the signing keys, which do not have this id. */
  async verify({ holdfast }) {
    const signature = `t=${Math.floor(Date.now() / 1000)},kid=unknown,ed25519=${"A".repeat(86)}`;
    const error = await holdfast.verifyWebhook({ subscription: "any", signature, body: "{}" }).catch((error) => error);
    if (error.code !== "invalid_webhook") throw error;
  },

  async pipeline({ handle }) {
    const appends = Array.from({ length: 20 }, (_, value) => handle.append(String(value)));
    await Promise.all([...appends, handle.close()]);
  },

  async keepWriter(application) {
    application.writer = application.holdfast.writer(application.stream);
    await application.writer.append(1);
  },

  /** It outlasts the timeout of the tests if each step waits for the interval. */
  async flush({ stream }, { link }) {
    const writer = new Holdfast({ urls: link, batchIntervalMs: 10_000 }).writer(stream);
    for (let value = 0; value < 20; value++) {
      void writer.append(value);
      await writer.flush();
      // Otherwise the writer would notice that each append is awaited.
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    await writer.release();
  },

  /** A receiver that keeps nothing between its requests. A request without a signature only subscribes it. */
  async answer(_, { link }, request) {
    const holdfast = new Holdfast({ urls: link, batchIntervalMs: 3000 });
    const receive = await holdfast.answer("paced/*", () => model(100, 50), { webhook: request.url });
    return request.headers.has("webhook-signature") ? receive(request) : null;
  },
};

export default {
  async fetch(request) {
    const { pathname, searchParams } = new URL(request.url);
    const query = Object.fromEntries(searchParams);
    try {
      const steps = [ACTIONS[pathname.slice(1)](applicationOf(query.link, query.stream), query, request)];
      // An early response cancels the work of a request, as the disconnect of its client does in Cloudflare's network.
      if (query.cancellable) steps.push(fetch(`${query.link}/cancel`).then(() => "cancelled"));
      const result = await Promise.race(steps);
      return result instanceof Response ? result : Response.json(result ?? null);
    } catch (error) {
      return new Response(String(error), { status: 500 });
    }
  },
};
