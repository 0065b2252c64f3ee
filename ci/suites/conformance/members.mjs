// node members.mjs BINARY: the nodes of a cluster change while official producers write and official readers follow by
// server-sent events. One node becomes three, a disk is lost and replaced, an index is corrupt, a fourth node joins, the first leaves, and
// all restart. Fails unless every message is stored once and in order on every node, and every reader was given all of them.
import { execFile } from "node:child_process"
import { existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { promisify } from "node:util"
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client"
import { Server } from "./client.mjs"

const [binary] = process.argv.slice(2)
const producers = 4
const began = Date.now()
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))
const say = (text) => console.log(`members: ${((Date.now() - began) / 1000).toFixed(1)} s: ${text}`)
const servers = await Server.cluster("members", 4)
const server = (node) => servers[node - 1]
const origin = (node) => server(node).url

// The running nodes.
const nodes = new Set()
async function start(node, options) {
  await server(node).start(options)
  nodes.add(node)
}
async function end(node, how) {
  await server(node)[how]()
  nodes.delete(node)
}

async function until(what, condition) {
  for (const since = Date.now(); Date.now() - since < 60_000; await sleep(100)) {
    if (await condition().catch(() => false)) return
  }
  throw new Error(`after a minute: ${typeof what === "function" ? what() : what}`)
}
// Waits until no operation is in progress, each group has three voters, and exactly these nodes have replicas.
async function voters(expected) {
  let report
  await until(() => `the voters are not ${expected}: ${JSON.stringify(report)}`, async () => {
    report = await (await fetch(`${origin(expected.at(-1))}/cluster/nodes`)).json()
    const { nodes, groups, operations, placement } = report
    const open = Object.values(operations).some(({ state }) => state === "running")
    const placed = placement.balanced && groups.every((group) => group.as_wanted && group.voters.length === 3 && group.learners.length === 0)
    const voting = [...new Set(groups.flatMap((group) => group.voters))].sort()
    return !open && placed && nodes.length === expected.length && `${voting}` === `${expected}`
  })
}
async function cluster(node, ...words) {
  const run = (...words) => promisify(execFile)(binary, ["cluster", ...words, "--url", origin(node), "--json"])
  const submit = async () => JSON.parse((await run(...words)).stdout).operation
  let operation
  // A replacement is rejected until the other nodes have seen the empty data directory.
  if (words[0] === "replace") await until("the replacement is rejected", async () => (operation = await submit()))
  else operation = await submit()
  await run("operations", "--wait", `${operation}`)
}

// Requests go to the nodes that run, one after the other, until one takes them.
let longest = 0
async function anywhere(url, options) {
  const since = Date.now()
  for (let attempt = 0; ; attempt++) {
    const running = [...nodes.keys()]
    const target = new URL(url)
    target.host = new URL(origin(running[attempt % running.length])).host
    try {
      const answer = await fetch(target, options)
      if (answer.status < 500 || Date.now() - since > 30_000) {
        if (options?.method === "POST") longest = Math.max(longest, Date.now() - since)
        return answer
      }
    } catch (error) {
      if (options?.signal?.aborted || Date.now() - since > 30_000) throw error
    }
    await sleep(20)
  }
}

await start(1, { without: "cluster." })
await server(1).ready()
await end(1, "stop")
await start(1)
await server(1).ready()

const errors = []
let stopped = false
const url = (number) => `${origin(1)}/v1/stream/members-${number}`
const written = await Promise.all(Array.from({ length: producers }, (_, number) => DurableStream.create({ url: url(number), contentType: "application/json" })))
const followed = written.map(() => [])
// A node that ends breaks the answer off: the reader goes on behind the last message that it was given.
const follow = async (number) => {
  for (let offset = "-1"; ; ) {
    const session = await stream({ url: url(number), offset, live: "sse", json: true, fetch: anywhere }).catch(() => undefined)
    session?.subscribeJson((batch) => {
      followed[number].push(...batch.items.map((item) => item.count))
      offset = batch.offset
    })
    await session?.closed.catch(() => {})
    await sleep(20)
  }
}
written.forEach((_, number) => follow(number))
const writing = written.map(async (target, number) => {
  const producer = new IdempotentProducer(target, `p${number}`, { autoClaim: true, fetch: anywhere, onError: (error) => errors.push(error) })
  let count = 0
  for (; !stopped; await sleep(3)) producer.append(JSON.stringify({ count: count++ }))
  await producer.flush()
  return count
})

await start(2)
await start(3)
await voters([1, 2, 3])
say("one node has become three")

await end(2, "kill")
rmSync(server(2).data, { recursive: true })
await start(2)
await cluster(3, "replace", "2")
say("a lost disk is replaced")

await end(3, "stop")
// A flipped bit would be repaired in place. A corrupt index is replaced.
const index = `${server(3).data}/index`
for (const name of readdirSync(index).filter((name) => name.startsWith("MANIFEST"))) {
  writeFileSync(`${index}/${name}`, readFileSync(`${index}/${name}`).map((byte, at) => (at === 20 ? byte ^ 4 : byte)))
}
await start(3)
await until("node 3 has not replaced its index", async () => existsSync(`${server(3).data}/damaged/replaced-index`))
await voters([1, 2, 3])
say("a node with a corrupt index is rebuilt")

await start(4)
await voters([1, 2, 3, 4])
await cluster(3, "remove", "1")
await end(1, "exited")
await voters([2, 3, 4])
say("a fourth node has taken the place of the first")

await cluster(3, "restart")
say("all nodes were restarted")

stopped = true
const counts = await Promise.all(writing)
const whole = (numbers, count) => numbers.length === count && numbers.every((number, place) => number === place)
let failed = 0
for (const [number, count] of counts.entries()) {
  for (const node of nodes.keys()) {
    const read = await stream({ url: url(number).replace(origin(1), origin(node)), offset: "-1", live: false })
    const stored = (await read.json()).map((item) => item.count)
    if (!whole(stored, count)) failed++, console.log(`members: node ${node} has ${stored.length} of ${count} messages of stream ${number}`)
  }
  await until(`reader ${number} has ${followed[number].length} of ${count} messages`, async () => followed[number].length >= count)
  if (!whole(followed[number], count)) failed++, console.log(`members: reader ${number} was given ${followed[number].length} messages for ${count}`)
}
const sum = counts.reduce((sum, count) => sum + count, 0)
say(`${sum} messages of ${producers} producers${failed ? ": FAILED" : " are stored once and in order on every node, and were followed"}; the longest append took ${longest} ms`)
if (errors.length > 0) console.log(`      ${errors.length} errors, the first: ${errors[0]}`)
process.exit(failed || errors.length ? 1 : 0)
