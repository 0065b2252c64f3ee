// Serves the console's files from the working copy, and forwards everything else to a node: changes are seen when the page is reloaded.
//   node ci/suites/console/serve.mjs [NODE [PORT]]     default: 127.0.0.1:4437, and port 4480
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { join } from "node:path";

const TYPES = { html: "text/html; charset=utf-8", js: "text/javascript; charset=utf-8", css: "text/css; charset=utf-8" };

/** Serves the console with the files of a folder, for the node at `HOST:PORT`. */
export function serve(node, port, folder) {
  const [hostname, nodePort] = node.split(":");
  // The policy of the program, so that what it forbids fails here, too.
  const [, policy] = readFileSync(join(folder, "../handlers/console.rs"), "utf8").match(/CONTENT_SECURITY_POLICY[^"]*"([^"]*)"/);
  const server = createServer((asked, answer) => {
    const isPage = asked.url === "/" && asked.headers.accept?.includes("text/html");
    const name = isPage ? "index.html" : asked.url.match(/^\/cluster\/([a-z]+\.(?:js|css))$/)?.[1];
    if (name) {
      answer.setHeader("content-type", TYPES[name.split(".")[1]]);
      answer.setHeader("content-security-policy", policy.replaceAll(/\\\s*/g, ""));
      answer.setHeader("cache-control", "no-cache");
      return answer.end(readFileSync(join(folder, name)));
    }
    const forwarded = request({ hostname, port: nodePort, path: asked.url, method: asked.method, headers: asked.headers }, (response) => {
      answer.writeHead(response.statusCode, response.headers);
      response.pipe(answer);
    });
    // Without the node, the browser sees what it would see without this server.
    forwarded.on("error", () => answer.destroy());
    answer.on("close", () => forwarded.destroy());
    asked.pipe(forwarded);
  });
  return new Promise((done) => server.listen(port, "127.0.0.1", () => done(server)));
}

if (process.argv[1] === import.meta.filename) {
  const [node = "127.0.0.1:4437", port = "4480"] = process.argv.slice(2);
  await serve(node, Number(port), join(import.meta.dirname, "../../../node/api/src/http/console"));
  console.log(`http://127.0.0.1:${port}/ shows the console of ${node}`);
}
