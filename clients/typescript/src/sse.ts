// Parses server-sent events.

export interface ServerEvent {
  type: string;
  data: string;
}

export function isEventStream({ ok, headers }: Response): boolean {
  return ok && (headers.get("content-type") ?? "").startsWith("text/event-stream");
}

/**
 * Yields the complete events of a response, and ends when its body ends or fails. It reads only when its consumer asks
 * for an event. `watch` gets each read before the first event, or within an event.
 */
export async function* serverEvents(
  response: Response,
  watch = (read: Promise<string | undefined>) => read,
): AsyncGenerator<ServerEvent, void> {
  const reader = response.body?.getReader();
  const decoder = reader && new TextDecoder();
  const read = async () => {
    if (!reader) return response.bodyUsed ? undefined : response.text();
    const chunk = await reader.read().catch(() => undefined);
    return chunk?.value && decoder!.decode(chunk.value, { stream: true });
  };
  let line = "";
  let type = "message";
  let data: string[] = [];
  for (let isBetweenEvents = false; ;) {
    const text: string | undefined = await (isBetweenEvents ? read() : watch(read()));
    if (text === undefined) return;
    // Only the new text is searched, because one line can span many chunks.
    const [continuation = "", ...beginnings] = text.split("\n");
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
    isBetweenEvents = line === "" && type === "message" && data.length === 0;
  }
}
