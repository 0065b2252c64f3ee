// After an abort, the package waits five seconds for the server to record the end of a call. A loaded machine can take
// longer, so a test that asserts what was recorded needs a longer limit. transport.test.mjs tests the limit itself.
import { AsyncLocalStorage } from "node:async_hooks";

const { GRACE_MS } = await import(new URL("waiting.js", import.meta.resolve("@holdfast/client")));
const PATIENCE_MS = 60_000;

// By context, because concurrent tests of outages wait for the real limit.
const isPatient = new AsyncLocalStorage();
const { setTimeout } = globalThis;
globalThis.setTimeout = (callback, ms, ...rest) =>
  setTimeout(callback, ms === GRACE_MS && isPatient.getStore() ? PATIENCE_MS : ms, ...rest);

/** Wraps the function of a test or a group, and extends the limit for the calls that it makes. */
export const patient = (body) => (test) => isPatient.run(true, body, test);
