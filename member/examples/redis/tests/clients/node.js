// Calls the server at HOST PORT with the default settings of ioredis and of node-redis.
const assert = require("node:assert/strict");
const IoRedis = require("ioredis");
const { createClient } = require("redis");

const [host, port] = process.argv.slice(2);

async function main() {
  const io = new IoRedis(Number(port), host).on("error", assert.ifError);
  await io.set("io", 1, "EX", 900);
  assert.equal(await io.incr("io"), 2);
  assert.deepEqual(await io.mget("io", "missing"), ["2", null]);
  assert.equal(await io.quit(), "OK");

  const node = await createClient({ url: `redis://${host}:${port}` }).on("error", assert.ifError).connect();
  await node.set("node", "1", { EX: 900 });
  assert.equal(await node.incr("node"), 2);
  assert.deepEqual(await node.mGet(["node", "missing"]), ["2", null]);
  await node.close();
}

main();
