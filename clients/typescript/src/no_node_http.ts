// What a bundler gets in place of `node_http` for a runtime that uses its own `fetch`.
export const nodeHttp = undefined;
