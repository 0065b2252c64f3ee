// The HTTP library of Node.js. The package's `imports` select this module there, and `no_node_http` elsewhere.
import * as undici from "undici";

import type { NodeHttp } from "./dispatcher.js";

/**
 * Over HTTP/2, a retry after a timeout would use the same dead connection, and after a GOAWAY undici waits for the live
 * reads to end before it reconnects.
 */
const withoutH2: undici.Dispatcher.DispatcherComposeInterceptor = (dispatch) => (options, handler) =>
  dispatch({ ...options, allowH2: false } as typeof options, handler);

let current: { global: undici.Dispatcher; own: undici.Dispatcher } | undefined;

/** The global dispatcher has the application's proxy, certificates and mocks. It may be replaced at any time. */
function dispatcher(): undici.Dispatcher {
  const global = undici.getGlobalDispatcher();
  if (current?.global !== global) current = { global, own: global.compose(withoutH2) };
  return current.own;
}

export const nodeHttp: NodeHttp | undefined = {
  dispatch: (options, handler) => dispatcher().dispatch(options, handler),
  fetch: (url, init) =>
    undici.fetch(url, { dispatcher: dispatcher(), ...(init as undici.RequestInit) }) as unknown as Promise<Response>,
};
