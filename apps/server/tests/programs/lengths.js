// An HTTP server for tests/servers/web.rs. Each request uses the thread pool.
const crypto = require("crypto");
const http = require("http");

const lists = new Map();
const server = http.createServer(async (request, response) => {
  let length = 0;
  for await (const chunk of request) length += chunk.length;
  const lengths = lists.get(request.url) ?? [];
  if (request.method === "PUT") lists.set(request.url, [...lengths, length]);
  crypto.pbkdf2(crypto.randomUUID(), "salt", 10, 8, "sha256", (error, key) => {
    if (error) throw error;
    const state = [key.toString("hex"), Math.random(), Date.now(), performance.now(), process.memoryUsage().heapUsed];
    response.end(`${lengths.length} ${lengths.reduce((a, b) => a + b, 0)}\n${state}\n`);
  });
});
// A connection may be idle during a fail-over.
server.keepAliveTimeout = 120000;
server.listen(Number(process.argv[2]), "127.0.0.1");
