// node recreated.mjs PYTHON: a stream is deleted and recreated between two requests of an unmodified official client. The client must
// fail with 412. With the positions of its offsets alone it must skip the beginning of the new stream, which shows that the check can fail.
import assert from "node:assert/strict"
import { execFile } from "node:child_process"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import { stream } from "released-client"
import { Server } from "./client.mjs"

/** @typedef {{messages: number[], status?: number}} Result */

const [python] = process.argv.slice(2)
const headers = { "content-type": "application/json" }
const LAST = 9

/**
 * Follows a stream up to the message `LAST`. The stream grows before each request, and is recreated before request `recreateAt`.
 * @param {string} url
 * @param {string} live
 * @param {number} recreateAt
 * @returns {Promise<Result>}
 */
async function typescript(url, live, recreateAt) {
  const messages = []
  let requests = 0
  /** @type {typeof fetch} */
  const intercept = async (...request) => {
    if (++requests < recreateAt) {
      await fetch(url, { method: "POST", headers, body: String(requests) })
    } else if (requests === recreateAt) {
      await fetch(url, { method: "DELETE" })
      await fetch(url, { method: "PUT", headers, body: `[7,8,${LAST}]` })
    }
    return fetch(url.includes("/plain-") ? String(request[0]).replace(/(~|%7E)\d+/, "") : request[0], request[1])
  }
  const response = await stream({ url, offset: "-1", live, fetch: intercept })
  try {
    await new Promise((resolve, reject) => {
      response.closed.catch(reject)
      response.subscribeJson((batch) => {
        messages.push(...batch.items)
        if (messages.includes(LAST)) resolve()
      })
    })
    response.cancel()
    return { messages }
  } catch (error) {
    return { messages, status: error.status }
  }
}

/** @type {typeof typescript} */
async function inPython(url, live, recreateAt) {
  const script = fileURLToPath(new URL("recreated.py", import.meta.url))
  const { stdout } = await promisify(execFile)(python, [script, url, live, String(recreateAt)])
  return JSON.parse(stdout)
}

const server = await Server.create("recreated", { "http.sse_lifetime": "1s" })
await server.start()
await server.ready()

/** @type {(name: string, read: typeof typescript, live: string, recreateAt: number, expected: Result) => Promise<void>} */
async function check(name, read, live, recreateAt, expected) {
  const url = `${server.url}/v1/stream/${name}-${live}-${recreateAt}`
  assert.equal((await fetch(url, { method: "PUT", headers })).status, 201)
  const found = await read(url, live, recreateAt)
  assert.deepEqual(found, expected, `${url}: ${JSON.stringify(found)}`)
}

setTimeout(() => assert.fail("a client neither failed nor finished"), 90_000).unref()
await Promise.all(["long-poll", "sse"].flatMap((live) => [
  ...Object.entries({ typescript, python: inPython }).flatMap(([name, read]) =>
    [2, 3].map((at) => check(name, read, live, at, { messages: [1, 2].slice(0, at - 1), status: 412 }))),
  check("plain", typescript, live, 3, { messages: [1, 2, LAST] }),
]))
await server.stop()
console.log("recreated: the TypeScript and Python clients fail with 412, in long-poll and SSE mode")
