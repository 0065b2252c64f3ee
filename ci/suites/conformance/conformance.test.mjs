// The official server conformance suite against any origin.
//   CONFORMANCE_TEST_URL=http://127.0.0.1:4437  (required)
//   KILL=3 EVENTS=PREFIX   a node of the harness that is killed between two tests and restarted; the files PREFIX.* get the times
//   APART=0.25             for concurrent suites on one cluster: a fraction of a millisecond, different for each
import { writeFileSync } from "node:fs"
import { afterAll, beforeAll, beforeEach, vi } from "vitest"
import { runConformanceTests } from "@durable-streams/server-conformance-tests"
import { Server } from "./client.mjs"

const baseUrl = process.env.CONFORMANCE_TEST_URL
// The suite names streams after the time, so concurrent suites could use the same names.
const now = Date.now
Date.now = () => now() + Number(process.env.APART ?? 0)
if (!baseUrl) throw new Error("CONFORMANCE_TEST_URL is required: the origin of a running server")

if (process.env.KILL) killAndRestart(Number(process.env.KILL))

function killAndRestart(id) {
  const victim = new Server(`node${id}`)
  const timeout = 100_000
  const status = async () => (await fetch(`${baseUrl}/cluster/status`)).json()
  const record = (event) => writeFileSync(`${process.env.EVENTS}.${event}`, String(now()))
  const kill = async () => {
    await victim.kill()
    record("killed")
    await vi.waitUntil(async () => (await status()).peers.some((peer) => peer.state !== "connected"), { timeout: 8000, interval: 10 })
  }
  const awaitReturn = async () => {
    await victim.ready("/readyz/local")
    record("back")
  }
  // Each step follows this many tests. The node takes part in some writes first, and recovers while tests run.
  const steps = [[30, kill], [130, () => victim.start()], [230, awaitReturn]]

  // In the first seconds the first node leads all groups.
  const leads = async () => (await status()).groups.some((group) => group.leader === id)
  beforeAll(() => vi.waitUntil(leads, { timeout, interval: 100 }), timeout)
  // A write that is on its way to the killed node is rightly answered 504, which no test of the suite accepts. So none may be in flight.
  let tests = 0
  beforeEach(async ({ task }) => {
    if (steps.length && ++tests > steps[0][0] && !task.concurrent) await steps.shift()[1]()
  }, timeout)
  afterAll(async () => {
    await victim.ready()
    record("ready")
  }, timeout)
}

// The suite isn't told the server's long-poll timeout: it would limit tests to that and a second, which is too short for an election.
runConformanceTests({ baseUrl, subscriptions: process.env.SUBSCRIPTIONS === "1" })
