// Parses server-sent events.

export interface ServerEvent {
  type: string;
  data: string;
}

export function isEventStream({ ok, body, headers }: Response): boolean {
  return ok && body !== null && (headers.get("content-type") ?? "").startsWith("text/event-stream");
}

/** Yields the complete events of a body, and ends when the body ends or fails. It reads only when its consumer asks for an event. */
export async function* serverEvents(body: ReadableStream<Uint8Array>): AsyncGenerator<ServerEvent, void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let line = "";
  let type = "message";
  let data: string[] = [];
  for (;;) {
    const chunk = await reader.read().catch(() => undefined);
    if (!chunk || chunk.done) return;
    // Only the new text is searched, because one line can span many chunks.
    const [continuation = "", ...beginnings] = decoder.decode(chunk.value, { stream: true }).split("\n");
    line += continuation;
    for (const beginning of beginnings) {
      if (line.startsWith("event:")) type = line.slice("event:".length).trim();
      else if (line.startsWith("data:")) data.push(line.slice("data:".length));
      else if (line === "") {
        if (data.length > 0) yield { type, data: data.join("\n") };
        type = "message";
        data = [];
      }
      line = beginning;
    }
  }
}
