// node recreated.mjs PYTHON: a stream is deleted and recreated between two requests of an unmodified official client. The client must
// fail with 412. Without http.identity_in_cursors it must skip the beginning of the new stream, which shows that the check can fail.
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
    return fetch(...request)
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

/** @param {boolean} isProtected */
async function check(isProtected) {
  const settings = { "http.identity_in_cursors": isProtected, "http.sse_lifetime": "1s" }
  const server = await Server.create(isProtected ? "protected" : "unprotected", settings)
  await server.start()
  await server.ready()
  const cases = Object.entries({ typescript, python: inPython }).flatMap(([name, read]) =>
    ["long-poll", "sse"].flatMap((live) => (isProtected ? [2, 3] : [3]).map((recreateAt) => ({ name, read, live, recreateAt }))))
  await Promise.all(cases.map(async ({ name, read, live, recreateAt }) => {
    const url = `${server.url}/v1/stream/${name}-${live}-${recreateAt}`
    assert.equal((await fetch(url, { method: "PUT", headers })).status, 201)
    const expected = isProtected ? { messages: [1, 2].slice(0, recreateAt - 1), status: 412 } : { messages: [1, 2, LAST] }
    const found = await read(url, live, recreateAt)
    assert.deepEqual(found, expected, `${url}: ${JSON.stringify(found)}`)
  }))
  await server.stop()
}

setTimeout(() => assert.fail("a client neither failed nor finished"), 90_000).unref()
await Promise.all([check(true), check(false)])
console.log("recreated: the TypeScript and Python clients fail with 412, in long-poll and SSE mode")
