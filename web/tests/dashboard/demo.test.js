// Every page against `althing dev --demo`: in light and dark, and on a narrow screen.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { launchBrowser } from "../support/browser.js";
import { eventually, startDemo } from "./cluster.js";
import { checkLooks, goTo, keyList, memberCard, openDashboard, see } from "./page.js";

/** The demo's search fails for a while in every two minutes. */
const OUTAGE_DEADLINE_MS = 300_000;

let browser, demo, page, problems;

before(async () => {
  browser = await launchBrowser();
  demo = await startDemo();
  ({ page, problems } = await openDashboard(browser, demo.url));
});

after(() => Promise.all([browser?.close(), demo?.stop("SIGTERM")]));

afterEach(() => assert.deepEqual(problems, []));

async function openKey(...names) {
  for (const name of names) {
    await keyList(page).getByText(name, { exact: true }).click();
  }
}

test("keys of all three data models", async () => {
  await goTo(page, "Keys");
  await openKey("demo/", "config/", "checkout");
  await page.getByLabel("Value").getByText('"currency": "EUR"').waitFor();
  await checkLooks(page, "keys");

  await page.getByLabel("Keyspace").selectOption("redis");
  for (const [key, title] of [["visitors", "Member"], ["recently-viewed", "Index"], ["events", "Entry"], ["best-sellers", "Score"]]) {
    await openKey(`demo:${key}`);
    await page.getByRole("columnheader", { name: title }).waitFor();
    await page.getByRole("table", { name: "Items" }).getByRole("cell").first().waitFor();
  }
  await checkLooks(page, "keys-redis");
  await keyList(page).getByText("demo:session:").first().click();
  await page.getByRole("row", { name: "country IS" }).waitFor();
  await page.getByText(/^in \d/).waitFor();

  await page.getByLabel("Keyspace").selectOption("zookeeper");
  await openKey("demo", "workers");
  await keyList(page).getByText("indexer-").first().click();
  await see(page, "ephemeral");
  await see(page.getByLabel("Value"), "north");
  await checkLooks(page, "keys-zookeeper");
});

test("locks with their queues", async () => {
  await goTo(page, "Locks");
  const queue = page.getByRole("list", { name: "Queue of demo/locks/deploy" });
  await see(queue, "Holds");
  await see(queue, "Next");
  await page.getByText("2 of 2 permits taken").waitFor();
  await checkLooks(page, "locks");
});

test("a transaction has a lane for each branch", async () => {
  await goTo(page, "Transactions");
  await page.getByRole("list", { name: "Transactions" }).getByRole("link", { name: "committed" }).first().click();
  await see(page.getByRole("list", { name: "Events" }), "resource demo-payments prepared");
  await eventually(async () => (await page.locator(".lane", { hasText: "demo-payments" }).locator(".bar").count()) === 2);
  assert.deepEqual(await page.locator(".lane b").allTextContents(), ["Coordinator", "demo-payments", "demo-shipping", "default"]);
  await checkLooks(page, "transactions");
});

test("a saga is compensated when its payment is declined", async () => {
  await goTo(page, "Sagas");
  await page.getByRole("list", { name: "Sagas" }).getByRole("link", { name: /^demo-rental.*Failed$/ }).first().click({ timeout: OUTAGE_DEADLINE_MS });
  const calls = page.getByRole("table", { name: "Calls" });
  await see(calls.getByRole("row", { name: "/charge" }), "Failed");
  await see(calls.getByRole("row", { name: "/release" }), "Succeeded");
  await checkLooks(page, "sagas");
});

test("the orders have a subscriber", async () => {
  await goTo(page, "Subscriptions");
  await page.getByRole("row", { name: "demo-mailer" }).waitFor();
  await checkLooks(page, "subscriptions");
});

test("a trace runs from the gateway into the store, with its critical path", async () => {
  await goTo(page, "Traces");
  await page.getByRole("link", { name: "Requested" }).click();
  const cart = page.getByRole("link", { name: /demo-cart/ }).first();
  await cart.waitFor();
  await checkLooks(page, "traces");
  await cart.click();
  await page.locator("summary", { hasText: "sync" }).first().click();
  await see(page, "On the critical path");
  assert.ok((await page.locator(".critical").count()) > 1);
  await checkLooks(page, "trace");
});

test("routes show their traffic, and the breaker opens during an outage", async () => {
  await goTo(page, "Services");
  await see(page, "3 of 3 passing");
  const routes = page.getByRole("table", { name: "Routes" });
  await see(routes.getByRole("row", { name: "demo-web" }), "closed");
  await routes.getByRole("row", { name: "demo-search" }).getByText(/^open/).waitFor({ timeout: OUTAGE_DEADLINE_MS });
  await checkLooks(page, "services");
});

test("the outage is an anomaly", async () => {
  await goTo(page, "Anomalies");
  await page.locator(".card", { hasText: "demo-search" }).locator("canvas").first().waitFor({ timeout: OUTAGE_DEADLINE_MS });
  await checkLooks(page, "anomalies");
});

test("the cluster page shows members, rates of each protocol, histograms and keyspaces", async () => {
  await goTo(page, "Cluster");
  for (const name of ["n1", "n2", "n3"]) {
    await memberCard(page, name).getByText(/^(Leader|Follower)$/).waitFor();
  }
  for (const protocol of ["etcd", "Redis", "Gateway", "ZooKeeper"]) {
    await page.locator(".card", { hasText: "Requests per second" }).locator(".legend span", { hasText: new RegExp(`^${protocol} [1-9]`) }).waitFor();
  }
  await eventually(async () => (await page.locator(".buckets:has(i)").count()) === 2);
  await page.getByRole("table", { name: "Keyspaces" }).getByRole("row", { name: /^system etcd raft 1 n\d/ }).waitFor();
  await page.getByRole("list", { name: "Findings" }).waitFor();
  await checkLooks(page, "cluster");
});

test("no activity of the demo keeps failing", async () => {
  assert.doesNotMatch(await demo.output(), /the demo/);
});
