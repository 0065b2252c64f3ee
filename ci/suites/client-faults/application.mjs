// One run of a driver, and the suite's side of the protocol in README.md.
import { spawn } from "node:child_process";

import { readLines } from "./lines.mjs";
import { TRUST } from "./tls.mjs";

const children = new Set();
process.on("exit", () => children.forEach((kill) => kill()));

/** Starts a process group, which is killed at the latest when the suite exits. */
export function startProcess([program, ...rest], options) {
  const child = spawn(program, rest, { detached: true, ...options });
  const kill = () => children.delete(kill) && child.pid && process.kill(-child.pid, "SIGKILL");
  children.add(kill);
  child.once("exit", () => children.delete(kill));
  return { child, kill };
}

/** A launcher starts a driver, passes on its lines and its unexpected end, and returns `send(line)` and `kill()`. */
export const commandLauncher = (command, env) => (onLine, onExit) => {
  const { child, kill } = startProcess(command, { stdio: ["pipe", "pipe", "inherit"], env });
  readLines(child.stdout, onLine);
  child.once("exit", (code, signal) => onExit(`exit status ${code ?? signal}`));
  child.stdin.on("error", onExit);
  return { send: (line) => child.stdin.write(`${line}\n`), kill };
};

/** The launcher of a driver that can use a proxy with TLS. */
export const secureLauncher = (command) => Object.assign(commandLauncher(command, { ...process.env, ...TRUST }), { isSecure: true });

/** Thrown by a callback, to make it throw in the driver. Any other error fails the suite. */
export class ScriptedError extends Error {}

export class Application {
  killed = false;
  #driver;
  #commands = [];

  static async start(name, launcher) {
    const application = Object.assign(new Application(), { name });
    application.#driver = await launcher((line) => application.#receive(line), (cause) => {
      if (!application.killed) throw new Error(`${name} has crashed: ${cause}`);
    });
    return application;
  }

  /** Resolves with `{ result }`, `{ error }` or `{ killed }`. */
  attempt(op, fields, callbacks) {
    return new Promise((resolve) => {
      if (this.killed) return resolve({ killed: true });
      this.#send({ id: this.#commands.push({ resolve, callbacks }), op, ...fields });
    });
  }

  /** Runs a command that must not fail. */
  async run(op, fields, callbacks) {
    const { error } = await this.attempt(op, fields, callbacks);
    if (error) throw new Error(`${this.name}: ${op} ${JSON.stringify(fields)} has failed: ${JSON.stringify(error)}`);
  }

  async kill() {
    this.killed = true;
    for (const { resolve } of this.#commands) resolve({ killed: true });
    await this.#driver.kill();
  }

  #send(message) {
    if (!this.killed) this.#driver.send(JSON.stringify(message));
  }

  async #receive(line) {
    if (this.killed) return;
    const message = JSON.parse(line);
    const { resolve, callbacks } = this.#commands[message.id - 1];
    if (!message.name) return resolve(message);
    try {
      this.#send({ reply: message.call, result: (await callbacks[message.name](message.argument)) ?? null });
    } catch (error) {
      if (!(error instanceof ScriptedError)) throw error;
      this.#send({ reply: message.call, error: error.message });
    }
  }
}
