// A queue on Node's Redis clients: `node queues.js CLIENT SENTINELS KEY`. It prints the events of books.py.
const { setTimeout: sleep } = require("node:timers/promises");

const WORKERS = 4;
const [library, addresses, key] = process.argv.slice(2);
const sentinels = addresses.split(",").map((it) => ({ host: it.split(":")[0], port: Number(it.split(":")[1]) }));

// Both libraries also emit the errors that they recover from. Only a command that fails counts.
const libraries = {
  async ioredis(settings) {
    const client = new (require("ioredis"))({ sentinels, name: "redis", ...settings }).on("error", () => {});
    return { push: (job) => client.lpush(key, job), pop: async () => (await client.brpop(key, 2))?.[1] };
  },
  "ioredis-with-settings": () => libraries.ioredis({ failoverDetector: true, sentinelCommandTimeout: 1000 }),
  async "node-redis"() {
    const client = require("redis").createSentinel({ sentinelRootNodes: sentinels, name: "redis" }).on("error", () => {});
    await client.connect();
    return { push: (job) => client.lPush(key, job), pop: async () => (await client.brPop(key, 2))?.element };
  },
};

async function repeat(step) {
  const queue = await libraries[library]();
  for (;;) {
    try {
      await step(queue);
    } catch (error) {
      console.log(`error ${error}`.replace(/\s+/g, " "));
      await sleep(100);
    }
  }
}

let jobs = 0;
repeat(async (queue) => {
  await queue.push(String(++jobs));
  console.log(`sent ${jobs}`);
  await sleep(20);
});
for (let worker = 0; worker < WORKERS; worker++) {
  repeat(async (queue) => {
    const job = await queue.pop();
    if (job) console.log(`got ${job}`);
  });
}
