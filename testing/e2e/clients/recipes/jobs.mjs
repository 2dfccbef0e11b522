// Applications on the recipes for Node.js: `node jobs.mjs NAME`. They print the lines of main.py.
import { setTimeout as sleep } from "node:timers/promises";

const name = process.argv[2];
const recipe = await import(`${process.cwd()}/${name}.mjs`);
const report = (error) => console.log(`error ${error}`.replace(/\s+/g, " "));

const jobs = {
  async ioredis(began) {
    await recipe.redis.lpush("shop:ioredis", began);
    console.log(`done ${(await recipe.redis.brpop("shop:ioredis", 2))[1]}`);
  },
  async "node-redis"(began) {
    await recipe.redis.lPush("shop:node-redis", began);
    console.log(`done ${(await recipe.redis.brPop("shop:node-redis", 2)).element}`);
  },
  // The recipe's worker prints the job's data.
  bullmq: (began) => recipe.queue.add("job", `done ${began}`),
};

for (const client of Object.values(recipe)) client.on("error", report);
for (;;) {
  await jobs[name](String(Date.now() / 1000)).catch(report);
  await sleep(300);
}
