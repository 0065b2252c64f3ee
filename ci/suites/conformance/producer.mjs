// node producer.mjs URL NAME: the official idempotent producer writes to a node. Meanwhile, the node NAME of the harness is killed with
// SIGKILL. Fails unless all messages are stored once and in order.
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client"
import { Server } from "./client.mjs"

const [origin, victim] = process.argv.slice(2)
const messages = 1200
const messagesBeforeKill = 200
const url = `${origin}/v1/stream/produced`
const errors = []
const created = await DurableStream.create({ url, contentType: "application/json" })
const producer = new IdempotentProducer(created, "one", { autoClaim: true, lingerMs: 5, onError: (error) => errors.push(error) })

let written = 0
while (written < messages) {
  // Appends are in flight.
  if (written === messagesBeforeKill) await new Server(victim).kill()
  producer.append(JSON.stringify({ number: written++ }))
  await new Promise((resolve) => setTimeout(resolve, 5))
}
await producer.flush()

const read = await stream({ url, offset: "-1", live: false })
const numbers = (await read.json()).map((event) => event.number)
const whole = numbers.length === written && numbers.every((number, place) => number === place)
console.log(`producer: ${written} events written while the leader was killed: ${whole ? "all stored once and in order" : "FAILED"}`)
if (!whole) console.log(`      ${numbers.length} are stored; ${errors.length} errors, the first: ${errors[0]}`)
process.exit(whole ? 0 : 1)
