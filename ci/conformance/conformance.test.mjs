// The official server conformance suite against any origin.
//   CONFORMANCE_TEST_URL=http://127.0.0.1:4437  (required)
//   KILL=PID KILLED=FILE   a node of the cluster that is killed between two tests, and a file for the time of that
//   APART=0.25             for concurrent suites on one cluster: a fraction of a millisecond, different for each
import { writeFileSync } from "node:fs"
import { beforeEach, vi } from "vitest"
import { runConformanceTests } from "@durable-streams/server-conformance-tests"

const baseUrl = process.env.CONFORMANCE_TEST_URL
// The suite names streams after the time, so concurrent suites could use the same names.
const now = Date.now
Date.now = () => now() + Number(process.env.APART ?? 0)
if (!baseUrl) throw new Error("CONFORMANCE_TEST_URL is required: the origin of a running server")

// So that the node has taken part in some writes.
const TESTS_BEFORE_KILL = 30

// A write that is on its way to the killed node is rightly answered 504, which no test of the suite accepts. So none may be under way.
let tests = 0
let victim = Number(process.env.KILL ?? 0)
beforeEach(async ({ task }) => {
  if (!victim || ++tests <= TESTS_BEFORE_KILL || task.concurrent) return
  process.kill(victim, "SIGKILL")
  victim = 0
  writeFileSync(process.env.KILLED, String(now()))
  const hasNoticed = async () => {
    const { peers } = await (await fetch(`${baseUrl}/cluster/status`)).json()
    return peers.some((peer) => peer.state !== "connected")
  }
  await vi.waitUntil(hasNoticed, { timeout: 8000, interval: 10 })
})

// The suite isn't told the server's long-poll timeout: it would limit tests to that and a second, which is too short for an election.
runConformanceTests({ baseUrl, subscriptions: process.env.SUBSCRIPTIONS === "1" })
