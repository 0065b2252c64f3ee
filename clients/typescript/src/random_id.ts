/** `crypto.randomUUID` is missing on pages without TLS, and all of `crypto` in React Native. */
export function randomId(): string {
  const words = new Uint32Array(4);
  const random = globalThis.crypto?.getRandomValues(words) ?? words.map(() => Math.random() * 2 ** 32);
  return Array.from(random, (word) => word.toString(36)).join("-");
}
