// Requests and responses as plain objects, because `Headers` and `Response` would cost more than all other work for a
// token.

/** Headers, with names in lower case. */
export type Fields = Record<string, string | undefined>;

export interface PlainRequest {
  method: string;
  headers: Fields;
  body?: string | Uint8Array<ArrayBuffer>;
}

export interface Reply {
  status: number;
  headers: Fields;
}

export function headersOf(fields: Fields): Headers {
  return new Headers(Object.entries(fields).filter((entry): entry is [string, string] => entry[1] !== undefined));
}
