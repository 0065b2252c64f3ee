// The driver in Node.js, Bun and Deno.
import process from "node:process";

import { readLines } from "../lines.mjs";
import { drive } from "./driver.mjs";

readLines(process.stdin, drive((line) => process.stdout.write(`${line}\n`))).on("end", () => process.exit());
