// Runs the checks of the console. The last line is a summary; the exit code is 1 if a check failed.
import assert from "node:assert/strict";
import { join } from "node:path";

import * as access from "./access.mjs";
import * as accessibility from "./accessibility.mjs";
import { Server } from "./client.mjs";
import * as cluster from "./cluster.mjs";
import { browser, Node, only, picture, work } from "./harness.mjs";
import * as lists from "./lists.mjs";
import * as local from "./local.mjs";
import * as matrix from "./matrix.mjs";
import * as navigation from "./navigation.mjs";
import { parsers } from "./parsers.mjs";
import { killAll } from "./programs.mjs";
import * as streams from "./streams.mjs";
import { subscriptions } from "./subscriptions.mjs";

/** The lanes run concurrently. The checks of a lane run in order, and share one node. */
const LANES = {
  faults: {
    "a cluster that loses its nodes": cluster.lostNodes,
    "a node that goes away": cluster.nodeAway,
    "tokens and permissions": access.tokens,
    "rates and a single node": cluster.rates,
    "a large cluster: rebalancing": matrix.rebalancing,
    "a large cluster: failures": matrix.failures,
    "parsers, with random input": parsers,
    "a local node: pages of this machine and of other sites": local.otherSites,
    "a local node: the browser's cache": local.cache,
    "a local node: behind a proxy": local.behindProxy,
  },
  lists: {
    "the empty state": lists.emptyState,
    "lists of buckets and streams": lists.lists,
    "finding streams by path": lists.finding,
    "names that are code": lists.hostileNames,
    "one stream": streams.oneStream,
    "deleted and recreated streams": streams.deleted,
    "keyboard only": accessibility.keyboard,
    "phone, zoom, and dark mode": accessibility.phone,
    "a large cluster: layout": matrix.layout,
    "a large cluster: contrast and small screens": matrix.readability,
    "how streams have ended": lists.endings,
    "sorting by the last append": lists.sorting,
  },
  content: {
    "JSON messages": streams.messages,
    "messages without a time": streams.untimed,
    "a trimmed stream": streams.trimmed,
    "paging through a long stream": navigation.paging,
    "long text and binary streams": navigation.bytes,
    "jumps to offsets and times": navigation.jumps,
    "search and download": navigation.searchAndDownload,
    "subscriptions": subscriptions,
    "placement on four nodes": cluster.placement,
  },
};

let passed = 0, failed = 0;

/**
 * @param {string} name
 * @param {(node: Node) => Promise<void>} test
 * @param {Node} node
 */
async function check(name, test, node) {
  const began = performance.now();
  try {
    await test(node);
    assert.deepEqual(node.pages.flatMap((page) => page.errors), [], "errors in the browser's console");
    passed++;
    console.log(`passed  ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`);
  } catch (error) {
    failed++;
    const line = error.stack.match(new RegExp(`${test.name} \\(.*/(\\w+\\.mjs:\\d+)`))?.[1] ?? "";
    console.log(`FAILED  ${name} ${line}: ${error.message}`, ...node.pages.flatMap((page) => page.errors));
    if (node.pages.length) await picture(node.pages.at(-1), `failed-${test.name}`).catch(() => {});
  }
  await Promise.all(node.pages.splice(0).map((page) => page.context().close()));
}

async function runLane([lane, checks]) {
  const selected = Object.entries(checks).filter(([name]) => new RegExp(only).test(name));
  if (!selected.length) return;
  const node = new Node(await Server.create(lane));
  await node.start();
  for (const [name, test] of selected) await check(name, test, node);
}

try {
  await Promise.all(Object.entries(LANES).map(runLane));
} catch (error) {
  failed++;
  console.log(`FAILED  ${error.message}`);
} finally {
  await killAll();
  await browser.close();
}
console.log(`console: ${passed} passed, ${failed} failed; see ${join(work, "*.png")}`);
process.exit(failed || !passed ? 1 : 0);
