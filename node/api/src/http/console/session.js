// The permissions of the current token. They decide only what the console offers: the node authorizes every request.
import { get, hasToken, PERMISSIONS_PATH, setToken } from "./server.js";

/**
 * The streams that a permission covers.
 * @typedef {object} Scope
 * @property {string} [bucket] Absent for all streams.
 * @property {string} prefix
 * @property {boolean} isExact Whether `prefix` is the whole name.
 */

/** Dispatches `change` when `session` changes. */
export const sessionEvents = new EventTarget();

export const session = {
  /** Whether the node has reported the permissions since the page was loaded or the user signed out. */
  isKnown: false,
  hasAccessControl: false,
  /** @type {string | undefined} The name of the token, or the subject of a JWT. */
  name: undefined,
  /** @type {string[]} Spelled as JWT scopes. */
  permissions: [],
  /** @type {import("./server.js").Refused | undefined} Why the node accepts no request of this session. */
  rejection: undefined,
};


let latest, fingerprint;

/** Reads the permissions again. */
export async function refreshSession() {
  const request = (latest = Symbol());
  let found, rejection;
  try {
    const { body } = await get(PERMISSIONS_PATH, { as: "text" });
    found = JSON.parse(body);
  } catch (error) {
    [found, rejection] = [{ access_control: true, permissions: [] }, error];
  }
  const next = JSON.stringify([found, rejection?.message, hasToken()]);
  if (request !== latest || next === fingerprint) return;
  fingerprint = next;
  const { access_control: hasAccessControl, name, permissions } = found;
  change({ isKnown: true, hasAccessControl, name: name ?? undefined, permissions, rejection });
}

/** Discards the token and its permissions immediately, even if the node does not respond. */
export function signOut() {
  setToken(undefined);
  fingerprint = undefined;
  change({ isKnown: false, name: undefined, permissions: [], rejection: undefined });
  refreshSession();
}

/** @param {Partial<typeof session>} fields */
function change(fields) {
  Object.assign(session, fields);
  sessionEvents.dispatchEvent(new Event("change"));
}

/**
 * @param {string} right
 * @returns {Scope[]}
 */
export function scopesOf(right) {
  return session.permissions.flatMap((permission) => {
    const [, given, exact, bucket, name = ""] = permission.match(/^(\w+)(?::(=?)([^/]*)(?:\/(.*))?)?$/s);
    if (given !== right && !(given === "operate" && right === "metrics")) return [];
    // The node reports `users/1` as `=users/1` and `users/1/`, so every other name is a prefix.
    return [{ bucket, prefix: exact ? name : name.replace(/\*$/, ""), isExact: exact === "=" }];
  });
}

/**
 * Whether the session has a right on a stream; without `name`, on a whole bucket; without `bucket`, on everything.
 * @param {string} right
 * @param {string} [bucket]
 * @param {string} [name]
 */
export function may(right, bucket, name = "") {
  return scopesOf(right).some((scope) =>
    scope.bucket === undefined || (scope.bucket === bucket && (scope.isExact ? name === scope.prefix : name.startsWith(scope.prefix))));
}

/**
 * Whether the session has a right on any stream, or on any stream of a bucket.
 * @param {string} right
 * @param {string} [bucket]
 */
export const mayAnywhere = (right, bucket) =>
  scopesOf(right).some((scope) => bucket === undefined || scope.bucket === undefined || scope.bucket === bucket);
