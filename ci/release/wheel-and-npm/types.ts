// Compiled against the installed package, without the types of Node.js.
import { startServer, type Server } from "@holdfast/server";

await using server: Server = await startServer({ nodes: 3, settings: { "http.cors_origin": ["*"] } });
await server.nodes[0].kill();
// @ts-expect-error: the declarations are not `any`
await startServer({ nodes: "three" });
