// Recognizes the first write of each kind to a stream, whether it is a single request or an item of a batch.
// Creations, claims, first appends, discards and closes are too rare for random faults to hit them.

const STREAM_PATH = /^\/v1\/stream\/(?!__ds)([^?]+)/;
const KIND_HEADERS = ["stream-closed", "stream-claim", "stream-keep-alive"];

export class FirstWrites {
  #seen = new Set();

  /** Records a single request with the status of its response, and returns whether it is a first write. */
  addRequest({ method, url, headers }, status) {
    const path = STREAM_PATH.exec(url)?.[1];
    return path !== undefined && this.#add({ method, stream: decodeURIComponent(path), headers }, status);
  }

  /** Passes on the response to a batch, and breaks off before the result of a first write. */
  async *interrupt(batch, chunks) {
    const decoder = new TextDecoder();
    let rest = "";
    for await (const chunk of chunks) {
      const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
      rest = lines.pop();
      const firsts = lines.filter(Boolean).map((line) => {
        const { index, status } = JSON.parse(line);
        const item = batch.items[index];
        return this.#add({ ...item, headers: { ...batch.headers, ...item.headers } }, status);
      });
      if (firsts.includes(true)) throw new Error("the result of a first write is lost");
      yield chunk;
    }
  }

  #add({ method = "POST", stream, headers }, status) {
    // An ordinary DELETE is not idempotent, so no client repeats it.
    const isWrite = method === "PUT" || method === "POST" || Boolean(headers["stream-discard"]);
    const key = JSON.stringify([method, stream, ...KIND_HEADERS.map((name) => headers[name])]);
    return isWrite && status < 300 && !this.#seen.has(key) && Boolean(this.#seen.add(key));
  }
}
