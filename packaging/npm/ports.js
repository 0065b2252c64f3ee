// Ports that stay free while their node is down. The Python package reserves them in the same way.
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createServer } from "node:net";

// Outside the range that the kernel assigns to connections by default.
const [FIRST, END] = process.platform === "linux" ? [61_000, 65_536] : [33_000, 49_152];

/**
 * Finds a free TCP port. A UDP socket with the same number is the lock that keeps concurrent tests from choosing it.
 * @returns {Promise<{ port: number, release: () => void }>}
 */
export async function reservePort() {
  for (let attempt = 1; ; attempt++) {
    const port = randomInt(FIRST, END);
    const lock = createSocket("udp4");
    try {
      await once(lock.bind({ port, address: "127.0.0.1", exclusive: true }), "listening");
      const probe = createServer((socket) => socket.destroy());
      await once(probe.listen({ port, host: "127.0.0.1", exclusive: true }), "listening");
      await once(probe.close(), "close");
      lock.unref();
      return { port, release: () => void lock.close() };
    } catch (cause) {
      lock.close();
      if (attempt === 100) throw new Error(`no free port from ${FIRST} to ${END - 1}`, { cause });
    }
  }
}
