import { defineConfig } from "vitest/config"
// Some tests compare 100,000 bytes one by one. That takes a second alone, but can take more than 30 s on two cores that also run
// the other suites, simulations and a cluster.
export default defineConfig({
  test: { include: ["*.test.mjs"], testTimeout: 120_000, fileParallelism: false },
})
