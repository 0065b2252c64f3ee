// The reference server in memory, on $PORT or a port of its own choice. It prints its URL.
import { DurableStreamTestServer } from "@durable-streams/server"

const server = new DurableStreamTestServer({ port: Number(process.env.PORT ?? 0), longPollTimeout: 100, webhooks: true })
console.log(await server.start())
