// A server with OpenAI's Chat Completions API, whose responses the test writes.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

/** One request of the worker. */
export class Step {
  #response;

  /**
   * @param {{ model: string, messages: { role: string, content: unknown }[] }} body
   * @param {import("node:http").ServerResponse} response
   */
  constructor({ model, messages }, response) {
    this.model = model;
    this.instructions = messages[0].content;
    this.messages = messages.slice(1);
    this.#response = response.setHeader("content-type", "text/event-stream");
  }

  get contents() {
    return this.messages.map(({ content }) => content);
  }

  get isAborted() {
    return this.#response.destroyed && !this.#response.writableEnded;
  }

  /** @param {string} content */
  say(content) {
    this.#send({ delta: { content } });
    return this;
  }

  /**
   * @param {string} name
   * @param {object} input
   */
  callTool(name, input) {
    const call = { name, arguments: JSON.stringify(input) };
    this.#send({ delta: { tool_calls: [{ index: 0, id: crypto.randomUUID(), type: "function", function: call }] } });
    this.finish("tool_calls");
  }

  finish(reason = "stop") {
    this.#send({ delta: {}, finish_reason: reason });
    this.#response.end("data: [DONE]\n\n");
  }

  /** @param {string} message */
  reject(message) {
    this.#response.writeHead(400, { "content-type": "application/json" }).end(JSON.stringify({ error: { message } }));
  }

  #send(choice) {
    this.#response.write(`data: ${JSON.stringify({ choices: [{ index: 0, ...choice }] })}\n\n`);
  }
}

/**
 * Serves until this process exits.
 * @returns {Promise<{ url: string, steps: Step[] }>}
 */
export async function startProvider() {
  const steps = [];
  const server = createServer(async (request, response) => steps.push(new Step(await json(request), response)));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return { url: `http://127.0.0.1:${server.address().port}/v1`, steps };
}
