// The faults. Each returns once it has been repaired. A subject is what runs behind one proxy: a workload, the code
// blocks of the READMEs, or a command.
import { setTimeout as sleep } from "node:timers/promises";

import { TOKEN_MS } from "./cluster.mjs";
import { until } from "./wait.mjs";

const FAULT_MS = 2000;

/** Calls a method of all subjects that have it. */
export const each = (subjects, method, ...rest) => Promise.all(subjects.map((subject) => subject[method]?.(...rest)));

/** The subjects must make progress while one node is unavailable. */
async function nodeFault({ cluster, subjects, random }, begin, end) {
  const node = cluster.nodes[random.pick(subjects)?.proxy.inUse ?? random.below(cluster.nodes.length)];
  await begin(node);
  await sleep(FAULT_MS);
  await each(subjects, "progress");
  await end(node);
}

/** On a slow machine, the fault lasts until it has affected enough requests of each subject that keeps sending some. */
async function proxyFault({ subjects }, fault, requests, meanwhile) {
  await Promise.all(subjects.map(async (subject) => {
    const { name, proxy } = subject;
    const enough = proxy.injected[fault] + requests;
    proxy.inject(fault);
    await sleep(FAULT_MS);
    if (subject.progress) await until(`${fault} of ${name}`, () => proxy.injected[fault] >= enough);
    await meanwhile?.(subject);
    proxy.inject();
  }));
}

const signal = (name) => (node) => process.kill(node.pid, name);

export const NODE_FAULTS = {
  "killed-node": (run) => nodeFault(run, (node) => node.kill(), (node) => node.restart()),
  "frozen-node": (run) => nodeFault(run, signal("SIGSTOP"), signal("SIGCONT")),
  async "cluster-outage"({ cluster }) {
    await each(cluster.nodes, "kill");
    await sleep(FAULT_MS);
    await each(cluster.nodes, "restart");
  },
};

const FAULTS = {
  ...NODE_FAULTS,
  "lost-responses": (run) => proxyFault(run, "lost-responses", 20),
  "error-pages": (run) => proxyFault(run, "error-pages", 20),
  buffering: (run) => proxyFault(run, "buffering", 1, (subject) => subject.progress?.()),
  goaway: (run) => proxyFault(run, "goaway", 3, (subject) => subject.progress?.()),
  "silent-connections": (run) => proxyFault(run, "silent-connections", 3),
  "application-restart": ({ subjects }) => each(subjects, "restart"),
  "expired-tokens": ({ subjects }) => each(subjects, "withholdTokens", TOKEN_MS + 500),
};

/** All faults by name, in a seeded order. Batches are rejected last, because clients then send none for a while. */
export const scheduleOf = (random) => [
  ...random.shuffled(Object.entries(FAULTS)),
  // A package need not send batches at all, so the fault does not wait for one.
  ["rejected-batches", (run) => proxyFault(run, "rejected-batches", 0, (subject) => subject.progress?.())],
];
