// Lists the streams of a bucket, page by page.
import { hasCode } from "./error.js";
import type { CloseReason } from "./message.js";
import { listingPath, query } from "./paths.js";
import type { Transport } from "./transport.js";

export interface ListedStream {
  /** The name, including the bucket. */
  stream: string;
  contentType: string;
  closed: boolean;
  closeReason?: CloseReason;
  createdAt: Date;
  lastWriteAt: Date;
}

interface Page {
  streams: {
    stream_id: string;
    status: string;
    close_reason?: CloseReason;
    content_type: string;
    created_at_ms: number;
    last_write_at_ms: number;
  }[];
  next_cursor: string;
  has_more: boolean;
}

export async function* list(
  transport: Transport,
  prefix: string,
  signal?: AbortSignal,
  parameters: Record<string, string> = {},
): AsyncGenerator<ListedStream> {
  const [bucket = "", ...rest] = prefix.split("/");
  for (let page: Page | undefined; page?.has_more ?? true;) {
    const path = listingPath(bucket) + query({ prefix: rest.join("/"), after: page?.next_cursor, ...parameters });
    try {
      const response = await transport.request(path, { signal });
      page = (await response.json()) as Page;
    } catch (error) {
      // A bucket is created with its first stream.
      if (hasCode(error, "bucket_not_found")) return;
      throw error;
    }
    for (const entry of page.streams) {
      const closed = entry.status === "closed";
      yield {
        stream: `${bucket}/${entry.stream_id}`,
        contentType: entry.content_type,
        closed,
        ...(closed && { closeReason: entry.close_reason ?? "complete" }),
        createdAt: new Date(entry.created_at_ms),
        lastWriteAt: new Date(entry.last_write_at_ms),
      };
    }
  }
}
