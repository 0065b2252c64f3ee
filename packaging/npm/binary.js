// Finds a server binary that runs on this machine.
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const REMEDY =
  "Build the server with `ci/serve --build-only` in a clone of Holdfast (docs/install.md; on Windows, use WSL), " +
  "and set HOLDFAST to the path that it prints.";

/**
 * The binary that `HOLDFAST` names, or else the first that runs of the packaged one and the one on the `PATH`.
 * @returns {Promise<string>}
 */
export async function findBinary() {
  const packaged = [fileURLToPath(new URL("bin/holdfast", import.meta.url))].filter(existsSync);
  const failures = [];
  for (const binary of process.env.HOLDFAST ? [process.env.HOLDFAST] : [...packaged, "holdfast"]) {
    try {
      const { stdout } = await promisify(execFile)(binary, ["version"], { timeout: 60_000 });
      if (stdout.startsWith("holdfast ")) return binary;
      failures.push(`${binary}: not a Holdfast server`);
    } catch (error) {
      const { code, stderr, message } = /** @type {Error & { code?: string, stderr?: string }} */ (error);
      failures.push(`${binary}: ${code === "ENOENT" ? "not found" : stderr?.trim() || message}`);
    }
  }
  throw new Error(`no Holdfast server for ${process.platform}-${process.arch} (${failures.join("; ")}). ${REMEDY}`);
}
