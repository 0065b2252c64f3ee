// The tools of the agent. Replace the catalog and `placeOrder()` with your services.
import type { Once } from "@holdfast/client";
import { tool } from "ai";
import { z } from "zod";

const CATALOG = [
  { title: "Moby-Dick", author: "Herman Melville", topic: "the sea", price: "$12" },
  { title: "Treasure Island", author: "Robert Louis Stevenson", topic: "the sea", price: "$8" },
  { title: "Frankenstein", author: "Mary Shelley", topic: "science", price: "$9" },
  { title: "The Time Machine", author: "H. G. Wells", topic: "science", price: "$7" },
  { title: "Pride and Prejudice", author: "Jane Austen", topic: "love", price: "$10" },
];

function findBooks(query: string) {
  const words = query.toLowerCase().match(/\p{L}{3,}/gu)?.filter((word) => word !== "the") ?? [];
  return CATALOG.filter((book) => words.some((word) => Object.values(book).join(" ").toLowerCase().includes(word)));
}

/** A worker can crash before it has stored the result, so pass the key to the service, which then skips a repeat. */
function placeOrder(title: string, idempotencyKey: string) {
  const order = idempotencyKey.slice(0, 6).toUpperCase();
  console.log(`Placed order ${order} for ${JSON.stringify(title)}`);
  return { order };
}

/** `once()` keeps a result for later attempts of the answer. No attempt follows a tool that has run without it. */
export function toolsWith(once: Once) {
  return {
    searchBooks: tool({
      description: "Searches the catalog by title, author or topic",
      inputSchema: z.object({ query: z.string() }),
      // Another attempt gives its calls other ids, so the key is the input.
      execute: ({ query }) => once(["searchBooks", query], () => findBooks(query)),
    }),
    orderBook: tool({
      description: "Orders one copy of a book for the user",
      inputSchema: z.object({ title: z.enum(CATALOG.map(({ title }) => title)) }),
      // An approved call keeps its id, and two approvals for the same title are two orders.
      execute: ({ title }, { toolCallId }) => once(["orderBook", toolCallId], (key) => placeOrder(title, key)),
    }),
  };
}
