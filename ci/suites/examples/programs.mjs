// Starts programs as a shell would, and reads the commands of a page.
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { reservePort } from "./ports.mjs";

/** An upper bound for a loaded machine. No check waits for it unless it fails. */
export const PATIENCE_S = 120;

const running = new Set();

/** A command that runs in a shell, in a process group of its own. */
export class Program {
  output = "";

  constructor(command, folder, env) {
    this.command = command;
    this.child = spawn("bash", ["-c", command], { cwd: folder, env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
    for (const pipe of [this.child.stdout, this.child.stderr]) pipe.setEncoding("utf8").on("data", (text) => { this.output += text; });
    this.ended = new Promise((done) => this.child.on("close", (code) => { running.delete(this); done(code); }));
    running.add(this);
  }

  /** Waits until the output has this, from a place on. */
  async says(what, seconds = PATIENCE_S, from = 0) {
    const found = await until(() => this.output.slice(from).match(what), seconds).catch(() => undefined);
    if (!found) throw new Error(`"${this.command}" did not print ${what} within ${seconds} s, but:\n${this.output.slice(-1500)}`);
    return found;
  }

  /** Waits until it ends well, and returns its output. The limit only names a command that hangs: on a busy machine, an installation takes minutes. */
  async succeeds() {
    const code = await Promise.race([this.ended, sleep(400_000, "no exit code yet", { ref: false })]);
    if (code !== 0) throw new Error(`"${this.command}" ended with ${code}:\n${this.output.slice(-1500)}`);
    return this.output;
  }

  async kill(signal = "SIGKILL") {
    try { process.kill(-this.child.pid, signal); } catch { /* It has ended. */ }
    await this.ended;
  }
}

export const killAll = () => Promise.all([...running].map((program) => program.kill()));

/** Waits until a function returns something true, and returns that. */
export async function until(condition, seconds = PATIENCE_S) {
  for (const deadline = performance.now() + seconds * 1000; performance.now() < deadline; await sleep(50)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`not true within ${seconds} s: ${condition}`);
}

/** A port that stays free until this process exits. One that the kernel has assigned could go to any connection. */
export const freePort = async () => (await reservePort()).port;

/** The code blocks of a page, fenced or indented; with `heading`, only those of that section. */
export function blocks(page, heading) {
  const found = [];
  let section;
  const parts = /^#+ (.*)$|^```.*\n([^]*?)^```$|((?:^ {4}.*\n(?:\n(?= {4}))*)+)/gm;
  for (const [, title, fenced, indented] of readFileSync(page, "utf8").matchAll(parts)) {
    if (title !== undefined) section = title;
    else if (!heading || section === heading) found.push((fenced ?? indented.replace(/^ {4}/gm, "")).trimEnd());
  }
  if (!found.length) throw new Error(`${page} has no examples below "${heading}"`);
  return found;
}
