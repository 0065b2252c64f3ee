// Runs all subjects at once against one cluster, injects each fault in a seeded order, and reports the violations.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { secureLauncher, startProcess } from "./application.mjs";
import { AUTHORIZATION, startCluster } from "./cluster.mjs";
import { each, NODE_FAULTS, scheduleOf } from "./faults.mjs";
import { generate, parseSeeds } from "./programs/generator.mjs";
import { Sweep } from "./programs/sweep.mjs";
import { FaultProxy } from "./proxy.mjs";
import { seeded } from "./random.mjs";
import { within } from "./wait.mjs";
import { Workload } from "./workload.mjs";

/** The generated programs that run beside the other subjects. */
const GATE_SEEDS = "1-6,9";

const groups = [[]];
for (const word of process.argv.slice(2)) {
  if (word === "--") groups.push([]);
  else groups.at(-1).push(word);
}
const [args, ...commands] = groups;
const string = { type: "string" };
const options = { root: string, keep: string, seed: string, programs: string, exec: { type: "boolean" } };
const { values, positionals: names } = parseArgs({ args, options, allowPositionals: true });
const { root, keep, seed = "1", exec } = values;
assert(commands.every((command) => command.length), "a command must follow `--`");
assert(!exec || commands.length === 1, "--exec needs one command");
const programs = parseSeeds(values.programs ?? GATE_SEEDS).map(generate);

const cluster = await startCluster();
const subjects = [];
const sweeps = [];
const log = (text) => console.log(`${(performance.now() / 1000).toFixed(1).padStart(6)} s  ${text}`);

let directory;
/** Keeps a file for the diagnosis of a failure, and returns its path. */
function save(name, content) {
  mkdirSync(keep, { recursive: true });
  directory ??= mkdtempSync(`${keep}/failure-`);
  writeFileSync(`${directory}/${name}`, content);
  return `${directory}/${name}`;
}
const saveHistory = ({ name, history = {} }) => save(`${name}.json`, JSON.stringify(history));
const startSweep = async (name, launcher) => sweeps.push(await Sweep.start({ name, launcher, cluster, log, saveHistory }));

for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => assert.fail(`stopped by ${signal}`));
process.on("uncaughtException", (error) => {
  cluster.nodes.forEach((node, index) => save(`node${index + 1}.log`, node.log()));
  [...subjects, ...sweeps.flatMap(({ unfinished }) => [...unfinished])].forEach(saveHistory);
  console.error(error, `\nFAILED with --seed ${seed}. The histories and logs are in ${directory}`);
  process.exit(1);
});

async function surroundings(name, settings) {
  const proxy = await FaultProxy.start(cluster.urls, seeded(seed, `proxy of ${name}`), settings);
  return { name, cluster, proxy, random: seeded(seed, name) };
}

async function injectFaults(random) {
  for (const [name, inject] of scheduleOf(random)) {
    log(name);
    await inject({ cluster, subjects, random });
    await each(subjects, "progress");
  }
}

async function runCommand(command, random) {
  subjects.push(await surroundings("command", { headers: { authorization: AUTHORIZATION } }));
  const env = { ...process.env, TEST_SERVER_URLS: subjects[0].proxy.urls.join(" ") };
  const { child } = startProcess(command, { env, stdio: "inherit" });
  // The pauses let a command finish on a slow machine.
  void (async () => { for (; ; await sleep(10_000)) await injectFaults(random); })();
  const [code] = await within(command[0], once(child, "exit"));
  assert(code === 0, `${command.join(" ")} has failed`);
}

/** Imported on demand, like `Readmes`: they need the TypeScript package, which is not installed for other drivers. */
const runtime = async (name) => (await import("./javascript/runtimes.mjs")).RUNTIMES[name]();

async function* drivers() {
  for (const name of names) if (name !== "readme" && name !== "programs") yield [name, await runtime(name)];
  for (const [index, command] of commands.entries()) yield [`driver${index + 1}`, secureLauncher(command)];
}

function conclude(violations) {
  for (const sweep of sweeps) {
    log(sweep.summary());
    violations.push(...sweep.failures);
  }
  if (!cluster.nodes.every(({ pid }) => pid)) violations.push("a node has exited");
  if (violations.length) throw new Error(violations.join("\n"));
}

/** All programs share the cluster, so those with node faults run after the others. */
async function runPrograms(random) {
  for await (const [name, launcher] of drivers()) await startSweep(name, launcher);
  assert(sweeps.length > 0, "--programs needs a runtime or a driver");
  await each(sweeps, "run", programs.filter(({ faults }) => faults !== "nodes"));
  const remaining = programs.filter(({ faults }) => faults === "nodes");
  const finished = each(sweeps, "run", remaining).then(() => true);
  const faults = random.shuffled(Object.entries(NODE_FAULTS));
  // The pauses let the programs finish on a slow machine.
  for (let pauseMs = 1000; !(await Promise.race([finished, sleep(pauseMs)])); pauseMs = 30 * cluster.paceMs()) {
    const [name, inject] = faults.shift();
    faults.push([name, inject]);
    log(name);
    await inject({ cluster, subjects, random });
  }
  conclude([]);
}

async function runSubjects(random) {
  for await (const [name, launcher] of drivers()) {
    subjects.push(new Workload({ ...(await surroundings(name, { isSecure: launcher.isSecure })), launcher }));
  }
  if (names.includes("readme")) {
    const { Readmes } = await import("./javascript/readmes.mjs");
    subjects.push(new Readmes({ ...(await surroundings("readme", { headers: { authorization: AUTHORIZATION } })), root }));
  }
  if (names.includes("programs")) await startSweep("node", await runtime("node"));
  await within("the drivers to start", each(subjects, "start"));
  await each(subjects, "progress");
  const swept = each(sweeps, "run", programs.map((program) => ({ ...program, faults: "nodes" })));
  await injectFaults(random);
  log("recovery");
  const violations = (await each(subjects, "finish")).flat();
  for (const subject of subjects) {
    log(`${subject.name}: ${subject.summary()}; ${JSON.stringify(subject.proxy.injected)}`);
  }
  await swept;
  conclude(violations);
}

const random = seeded(seed, "faults");
if (exec) await runCommand(commands[0], random);
else await (values.programs ? runPrograms(random) : runSubjects(random));
log(`passed with --seed ${seed}`);
process.exit(0);
