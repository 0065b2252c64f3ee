// The page of failover.test.mjs. It follows all streams, pages through one, and appends to its own.
import { IdempotentProducer } from "@durable-streams/client";
import { Holdfast } from "@holdfast/client";

const holdfast = new Holdfast({ urls: new URLSearchParams(location.search).getAll("url"), retryMs: Infinity });
const producer = new IdempotentProducer(holdfast.stream("failover/page", { warnOnHttp: false }), "page", { fetch: holdfast.fetch });
const follow = holdfast.follow({ prefix: "failover/", last: 1 });

window.seen = {};
window.append = (value) => {
  producer.append(JSON.stringify(value));
  return producer.flush();
};
window.older = async (stream) => (await follow.older(stream, 100)).map(({ value }) => value);

for await (const { stream, messages } of follow) (window.seen[stream] ??= []).push(...messages.map(({ value }) => value));
