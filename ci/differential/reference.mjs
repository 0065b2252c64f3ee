// The reference server in memory, on $PORT or a port of its own choice. It prints its URL.
import { DurableStreamTestServer } from "@durable-streams/server"

const server = new DurableStreamTestServer({ port: Number(process.env.PORT ?? 0), longPollTimeout: 100, webhooks: true })
const url = await server.start()
// Node.js closes a connection that is idle for 5 s. Our clients reuse one for 15 s, and would race with that.
server.server.keepAliveTimeout = 0
console.log(url)
