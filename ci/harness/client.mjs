// Controls the servers of `cargo xtask servers` from a script that it runs. ci/xtask/src/servers/control.rs describes
// the requests.
import { createConnection } from "node:net";
import { json } from "node:stream/consumers";

async function call(request) {
  const path = process.env.TEST_SERVER_CONTROL;
  if (!path) throw new Error("TEST_SERVER_CONTROL is not set: run this script with ci/harness/servers");
  const { ok, error } = await json(createConnection(path).end(JSON.stringify(request)));
  if (error) throw new Error(error);
  return ok;
}

/** A server of the harness. Those that `create` and `cluster` return also have `address`, `url` and `data`, the data directory. */
export class Server {
  constructor(name) {
    this.name = name;
  }

  /** Configures a single node. Settings have dotted keys, such as "http.max_body". */
  static async create(name, settings = {}) {
    const [node] = await Server.cluster(name, 1, settings);
    return node;
  }

  /** Configures the nodes of a cluster. */
  static async cluster(name, nodes, settings = {}) {
    const created = await call({ create: { name, nodes, settings } });
    return created.map((node) => Object.assign(new Server(node.name), node));
  }

  #do(action) {
    return call({ server: { name: this.name, action } });
  }

  /** Starts the process. Settings whose keys begin with `without` are omitted for this run. */
  start({ without } = {}) {
    return this.#do({ start: { without } });
  }

  /** Waits until a path returns 200. */
  ready(path = "/readyz/cluster") {
    return this.#do({ ready: path });
  }

  /** Sends SIGKILL, and waits for the exit. */
  kill() {
    return this.#do("kill");
  }

  /** Sends SIGTERM, and waits for the exit. */
  stop() {
    return this.#do("stop");
  }

  /** Waits until the process exits by itself. */
  exited() {
    return this.#do("wait");
  }
}
