// node worker.mjs URL CHATS begin|finish PACKAGE
// `begin` uses only the calls of 0.5.0, and hangs within its answer. `finish` answers with the current ones.
import { pathToFileURL } from "node:url";

const [urls, chats, role, directory] = process.argv.slice(2);
const { Holdfast } = await import(pathToFileURL(`${directory}/dist/index.js`));
const holdfast = new Holdfast({ urls });

async function* begin() {
  yield "The old worker ";
  await new Promise(() => {});
}

function handle({ value }, job) {
  return holdfast.respond(`${job.stream.replace("/", "-answers/")}/${value.id}`, begin, { job });
}

if (role === "begin") await holdfast.work(chats, handle);
else await holdfast.answer(`${chats}/*`, () => ["The new ", "answer"]);
