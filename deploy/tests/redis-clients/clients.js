// The rounds of redis-clients.sh with `ioredis` or `node-redis`, as the argument says. Prints a line for each round,
// until the file `stop` exists.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const library = process.argv[2];
const host = "127.0.0.1";
const port = Number(process.env.DIRECT_PORT);
const sentinels = process.env.SENTINEL_PORTS.split(" ").map((port) => ({ host, port: Number(port) }));
const tls = { ca: fs.readFileSync("ca.crt"), cert: fs.readFileSync("client.crt"), key: fs.readFileSync("client.key") };
const user = { username: "app", password: "secret" };
const [count, copy, channel] = ["count", "copy", "channel"].map((name) => `app:${library}:${name}`);
const patienceMs = 30_000;

const log = (error) => console.error(String(error));

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function ioredis(onMessage) {
  const Redis = require("ioredis");
  const open = () => new Redis({ host, port, tls, ...user, retryStrategy: null }).on("error", fail);
  const [direct, subscriber] = [open(), open()];
  await subscriber.on("message", (_, message) => onMessage(message)).subscribe(channel);
  const discovery = { sentinels, name: "mymaster", sentinelTLS: tls, enableTLSForSentinelMode: true };
  return { direct, discovered: new Redis({ ...discovery, tls, ...user }).on("error", log) };
}

async function nodeRedis(onMessage) {
  const { BasicClientSideCache, createClient, createSentinel } = require("redis");
  const socket = { tls: true, ...tls };
  const open = (options) =>
    createClient({ socket: { host, port, ...socket, reconnectStrategy: false }, ...user, ...options })
      .on("error", fail)
      .connect();
  const cache = new BasicClientSideCache();
  const [direct, subscriber, cached] = await Promise.all([open(), open(), open({ RESP: 3, clientSideCache: cache })]);
  await subscriber.subscribe(channel, onMessage);
  const discovered = createSentinel({
    name: "mymaster",
    sentinelRootNodes: sentinels,
    sentinelClientOptions: { socket },
    nodeClientOptions: { socket, ...user },
  });
  await discovered.on("error", log).connect();
  return { direct, discovered, cached, cache };
}

async function until(what, condition) {
  const deadline = Date.now() + patienceMs;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timeout: ${what}`);
    await sleep(2);
  }
}

async function main() {
  const messages = [];
  const connect = { ioredis, "node-redis": nodeRedis }[library];
  const { direct, discovered, cached, cache } = await connect((message) => messages.push(message));
  for (let number = 1; !fs.existsSync("stop"); number++) {
    const text = String(number);
    assert.equal(await direct.incr(count), number);
    assert.equal(await direct.publish(channel, text), 1);
    await until("a message", () => messages.length > 0);
    assert.deepEqual(messages.splice(0), [text]);

    await until("a write through the Sentinels", () => discovered.set(copy, text).catch(log));
    if (cached) {
      await until("an invalidation", async () => (await cached.get(copy)) === text);
      const hits = cache.stats().hitCount;
      assert.equal(await cached.get(copy), text);
      assert.equal(cache.stats().hitCount, hits + 1);
    } else {
      assert.equal(await direct.get(copy), text);
    }
    console.log(number);
  }
  process.exit(0);
}

main().catch(fail);
