// What differs between the runtimes of the package.

/** In workerd, a connection or timer ends with the incoming request that has started it, so calls cannot share one. */
export function canShareRequests(): boolean {
  return globalThis.navigator?.userAgent !== "Cloudflare-Workers";
}
