// The paths of streams and subscriptions.

/** @throws TypeError for a name that would address something else once the URL is normalized. */
export function streamPath(stream: string, route: "stream" | "snapshot" = "stream"): string {
  return `/v1/${route}/${stream
    .split("/")
    .map((part) => segment(part, stream))
    .join("/")}`;
}

export function subscriptionPath(id: string): string {
  return `/v1/stream/__ds/subscriptions/${segment(id, id)}`;
}

export function listingPath(bucket: string): string {
  return `/${segment(bucket, bucket)}/streams`;
}

/** A query string without the parameters that are `undefined`. */
export function query(parameters: Record<string, string | number | boolean | undefined>): string {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  );
  return `?${pairs.join("&")}`;
}

function segment(text: string, name: string): string {
  if (["", ".", ".."].includes(text)) {
    throw new TypeError(`the name ${JSON.stringify(name)} has an empty, "." or ".." segment`);
  }
  return encodeURIComponent(text);
}
