// What the operator of a cluster that serves only Redis looks for.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, afterEach, before, test } from "node:test";
import { launchBrowser } from "../support/browser.js";
import { eventually, startCluster } from "./cluster.js";
import { checkLooks, keyList, openDashboard, search, see } from "./page.js";

const BUSY_LOOP = "local n = 0 for i = 1, 3000000 do n = n + i end return 1";

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster({ listen: ["redis"] });
  await eventually(() => cluster.redis("MSET user:42 a user:43 b user:431 c cart:43 d page?a[1]=x e"));
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

afterEach(() => assert.deepEqual(problems, []));
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const open = (view) => page.goto(`${cluster.url}/ui/#/${view}`);
const tile = (name) => page.getByLabel("Redis keyspace redis").locator("div", { has: page.getByText(name, { exact: true }) });

test("the pages of unused services stay out of the menu until one is used", async () => {
  const menu = page.getByRole("navigation", { name: "Pages" });
  await menu.getByRole("button", { name: "Not in use" }).waitFor();
  assert.equal(await menu.getByRole("link", { name: /Transactions|Sagas|Subscriptions|Services/ }).count(), 0);
  await checkLooks(page, "unused");
  await cluster.althing("service", "register", "web", "--port", "9000");
  await menu.getByRole("link", { name: "Services" }).waitFor();
});

test("keys are found by pattern, and a name with wildcards by its prefix", async () => {
  await open("keys?keyspace=redis");
  for (const [text, expected] of [
    ["user:43*", ["user:43", "user:431"]],
    ["*43*", ["cart:43", "user:43", "user:431"]],
    ["user:4[12]", ["user:42"]],
    ["page?a[1", ["page?a[1]=x"]],
    ["*:4?", ["cart:43", "user:42", "user:43"]],
  ]) {
    await search(page, "pattern", text);
    await eventually(async () => String(await keyList(page).locator(".mono").allTextContents()) === String(expected));
  }
  await checkLooks(page, "pattern");
  await search(page, "pattern", "*44*");
  await see(page, "No key that you may read matches this pattern.");
});

test("the key with an empty name opens, and an expiry is not rounded down by an hour", async () => {
  await cluster.redis('SET "" nameless EX 7190');
  await open("keys?keyspace=redis");
  await keyList(page).getByText("(empty name)").click();
  await see(page.getByLabel("Value", { exact: true }), "nameless");
  await page.getByText(/^in 1\sh\s5\d\smin$/).waitFor();
});

test("a slow script is named by its SHA, and a function by its name", async () => {
  const library = `#!lua name=shop\\nredis.register_function('rank', function() ${BUSY_LOOP} end)`;
  await cluster.redis(`EVAL "${BUSY_LOOP}" 0`, `FUNCTION LOAD "${library}"`);
  await cluster.redis("FCALL rank 0");
  await open("operations?protocol=redis&seconds=300");
  const details = page.getByRole("group", { name: "Details" });
  await page.getByRole("button", { name: /^fcall/ }).click();
  await see(details, "Function rank");
  await page.getByRole("button", { name: /^eval/ }).click();
  await see(details, `Script ${createHash("sha1").update(BUSY_LOOP).digest("hex")}`);
  await checkLooks(page, "script");
});

test("the first page has the hit rate, evictions, clients, memory and unknown commands", async () => {
  await cluster.redis("FLUSHALL", "CONFIG RESETSTAT", "SET a 1", "GET a", "GET a", "GET a", "GET b");
  await assert.rejects(cluster.redis(...Array(6).fill("json.get doc")), /unknown command/);
  await open("cluster");
  await see(tile("Hit rate"), "75%");
  await tile("Memory").getByText(/^of 2\sGiB, its quota$/).waitFor();
  await page.getByText("Unknown commands since the start: JSON.GET (6).").waitFor();
  assert.match(await cluster.logs(), /unknown Redis command.*JSON\.GET/);

  const waiter = cluster.redis("BLPOP done 0");
  await see(tile("Clients"), "1");
  await cluster.redis("LPUSH done 1");
  await waiter;

  await cluster.redis("CONFIG SET maxmemory 3mb maxmemory-policy allkeys-lru", ...Array.from({ length: 9 }, (_, number) => `SETRANGE blob:${number} 600000 x`));
  await tile("Memory").getByText(/^of 3\sMiB, its maxmemory$/).waitFor();
  await tile("Evictions").getByText(/^per second, [1-9]\d* in all$/).waitFor();
});

test("a maxmemory above the quota is pointed out", async () => {
  await cluster.redis("CONFIG SET maxmemory 8gb");
  await page.getByText(/^Its maxmemory of 8\sGiB is above its quota/).waitFor();
  await cluster.althing("keyspace", "update", "redis", "--quota", "4MiB");
  await page.getByRole("list", { name: "Problems" }).getByText("its quota of 4 MiB applies first").waitFor();
  await checkLooks(page, "redis");
});
