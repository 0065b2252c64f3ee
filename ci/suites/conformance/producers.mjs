// node producers.mjs URL...: official idempotent producers write to these servers and to a single node. Each has several requests in flight, which
// overtake each other. Fails unless all messages are stored once and in order.
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client"
import { Server } from "./client.mjs"

const single = await Server.create("single")
await single.start({ without: "cluster." })
await single.ready()
const origins = [single.url, ...process.argv.slice(2)]
const oneMessageEach = { lingerMs: 0, maxBatchBytes: 1 }
const cases = [
  { name: "one message a request", options: oneMessageEach, producers: 40, messages: 25 },
  { name: "one message a request, one stream for all", options: oneMessageEach, producers: 20, messages: 25, shared: true },
  { name: "defaults", options: {}, producers: 20, messages: 200, pauseEvery: 20 },
  // Several batches of the largest size.
  { name: "defaults, large bursts", options: {}, producers: 4, messages: 3000, bytes: 1500 },
  { name: "after restart()", options: oneMessageEach, producers: 20, messages: 15, incarnations: 3 },
  { name: "after restart(), large bursts", options: {}, producers: 3, messages: 2000, bytes: 1500, incarnations: 2 },
]

const pause = () => new Promise((resolve) => setTimeout(resolve, 1))

// The server holds an append for up to two seconds until its predecessor arrives, and on a busy machine this process delays a request on a new
// connection for longer. A rejection after the whole wait is correct, so that append is sent again. An earlier rejection is a failure.
const predecessorWaitMs = 2000
let resent = 0
async function fetchPatiently(...request) {
  for (let attempt = 1; ; attempt++) {
    const sent = performance.now()
    const response = await fetch(...request)
    if (response.status !== 400 || performance.now() - sent < predecessorWaitMs || attempt === 10) return response
    if ((await response.clone().json()).error.code !== "producer_seq_not_zero") return response
    resent++
  }
}

async function write(target, id, { options, messages, bytes = 0, incarnations = 1, pauseEvery = Infinity }, errors) {
  const producer = new IdempotentProducer(target, id, { ...options, fetch: fetchPatiently, onError: (error) => errors.push(error) })
  const filler = "x".repeat(bytes)
  for (let number = 0; number < incarnations * messages; number++) {
    if (number > 0 && number % messages === 0) await producer.restart()
    if (number % pauseEvery === pauseEvery - 1) await pause()
    producer.append(JSON.stringify({ id, number, filler }))
  }
  await producer.flush()
}

async function run(origin, one, place) {
  const { name, producers, messages, incarnations = 1, shared = false } = one
  const errors = []
  const create = (number) => DurableStream.create({ url: `${origin}/v1/stream/producers-${place}-${number}`, contentType: "application/json" })
  const targets = await Promise.all(Array.from({ length: shared ? 1 : producers }, (_, number) => create(number)))
  const ids = Array.from({ length: producers }, (_, number) => `producer-${number}`)
  await Promise.all(ids.map((id, number) => write(targets[number % targets.length], id, one, errors)))

  const found = new Map(ids.map((id) => [id, []]))
  for (const { url } of targets) {
    const read = await stream({ url, offset: "-1", live: false })
    for (const { id, number } of await read.json()) found.get(id).push(number)
  }
  const whole = [...found.values()].filter(
    (numbers) => numbers.length === messages * incarnations && numbers.every((number, place) => number === place),
  ).length
  const good = whole === producers && errors.length === 0
  console.log(`producers: ${origin}: ${name}: ${whole} of ${producers} have all messages stored once and in order${good ? "" : ": FAILED"}`)
  if (errors.length > 0) console.log(`      ${errors.length} errors, the first:`, errors[0])
  return good
}

let failed = 0
for (const [place, one] of cases.entries()) {
  const good = await Promise.all(origins.map((origin, server) => run(origin, one, `${server}-${place}`)))
  failed += good.filter((good) => !good).length
}
console.log(`producers: ${resent} appends were sent again because their predecessor was late`)
console.log(`producers: ${cases.length * origins.length - failed} passed, ${failed} failed`)
console.log(`${cases.length * origins.length - failed} ${failed}`)
process.exit(failed > 0 ? 1 : 0)
