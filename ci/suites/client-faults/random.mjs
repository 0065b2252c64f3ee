// Seeded choices. Each label has its own sequence, so that the timing of one user does not affect another.
import { createHash } from "node:crypto";

export function seeded(seed, label) {
  let count = 0;
  const next = () => createHash("sha256").update(`${seed} ${label} ${count++}`).digest().readUInt32BE() / 2 ** 32;
  const below = (limit) => Math.floor(next() * limit);
  return {
    below,
    chance: (probability) => next() < probability,
    pick: (items) => items[below(items.length)],
    shuffled: (items) => items.map((item) => [next(), item]).sort(([a], [b]) => a - b).map(([, item]) => item),
  };
}
