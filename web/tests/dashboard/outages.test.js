// The first entry of the front page names the cause of an outage, has the right colour, and links to the thing itself.
// Clients go on during an outage, and their errors must not take the place of its cause.

import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { launchBrowser, screenshot } from "../support/browser.js";
import { eventually, keepRequesting, serviceFor, startCluster } from "./cluster.js";
import { openDashboard, see } from "./page.js";

/** The classes of an entry: clients are refused, or they are still served. */
const [RED, AMBER] = ["bad", "warning"];
const OUTBOUND = ["--allow-outbound", "127.0.0.1"];

let browser;

before(async () => {
  browser = await launchBrowser();
});

after(() => browser?.close());

async function clusterFor(t, options) {
  const cluster = await startCluster(options);
  t.after(() => cluster.stop());
  return cluster;
}

function post(url, body) {
  return fetch(url, { method: "POST", body: JSON.stringify(body) });
}

function put(url, key, value) {
  return post(`${url}/v3/kv/put`, { key: btoa(key), value: btoa(value) });
}

/**
 * Waits until the member at `url` reports `reported`, and then checks the first entry of its front page: its text, its colour,
 * and its effects. Follows its link, and returns the page.
 */
async function checkFirstEntry(t, url, name, { reported, cause, colour, effects = [] }) {
  await eventually(async () => reported.test(await (await fetch(`${url}/althing/v1/doctor`)).text()));
  const { page, problems } = await openDashboard(browser, url);
  t.after(async () => {
    await page.context().close();
    assert.deepEqual(problems, []);
  });
  const entries = page.getByRole("list", { name: "Problems" }).getByRole("listitem");
  try {
    await page.getByRole("list", { name: "Findings" }).waitFor();
    await eventually(async () => {
      assert.match(await entries.first().getByRole("link").textContent(), cause);
      assert.equal(await entries.first().getAttribute("class"), colour);
      const text = await entries.first().textContent();
      effects.forEach((effect) => assert.match(text, effect));
      assert.equal(await entries.and(page.locator(`.${RED}`)).count(), colour === RED ? 1 : 0, "one cause is one entry");
      return true;
    });
  } finally {
    await screenshot(page, `outage-${name}`);
  }
  await entries.first().getByRole("link").click();
  return page;
}

/** Waits for what the link has led to. */
async function checkTarget(page, name, locator) {
  await locator.first().waitFor();
  await screenshot(page, `outage-${name}-target`);
}

test("members fail, one after the other", async (t) => {
  const cluster = await clusterFor(t, { size: 3 });
  await eventually(() => cluster.althing("keyspace", "create", "orders", "--replicas", "1"));
  const { shards } = await (await fetch(`${cluster.url}/althing/v1/placement`)).json();
  const host = cluster.members.find(({ name }) => name === shards.find(({ keyspace }) => keyspace === "orders").hosts[0].name);
  const [viewer, other] = cluster.members.filter((member) => member !== host);
  keepRequesting(t, () => put(viewer.url, "greeting", "hello"));

  await t.test("a paused member is amber, because the others serve", async (t) => {
    other.child.kill("SIGSTOP");
    t.after(() => other.child.kill("SIGCONT"));
    const page = await checkFirstEntry(t, viewer.url, "paused", {
      reported: /one more failure/,
      cause: new RegExp(`^${other.name} does not answer`),
      colour: AMBER,
      effects: [/one more failure stops the cluster/],
    });
    await checkTarget(page, "paused", page.getByRole("heading", { name: other.name }));
  });

  await t.test("a dead member is red if it had the only replica of a shard", async (t) => {
    await eventually(async () => (await fetch(`${other.url}/readyz`)).ok);
    host.child.kill("SIGKILL");
    const page = await checkFirstEntry(t, viewer.url, "shard", {
      reported: /orders: no leader/,
      cause: new RegExp(`^${host.name} does not answer`),
      colour: RED,
      effects: [/orders: no leader/, /2 of 3 voters are up/],
    });
    await checkTarget(page, "shard", page.getByRole("heading", { name: host.name }));
  });

  await t.test("a lost quorum names the dead members", async (t) => {
    other.child.kill("SIGKILL");
    const [first, second] = [host.name, other.name].sort();
    const page = await checkFirstEntry(t, viewer.url, "quorum", {
      reported: /1 of 3 voters are up, 2 are needed/,
      cause: new RegExp(`^${first} and ${second} do not answer$`),
      colour: RED,
      effects: [/nothing can be written/, /reached no other member/],
    });
    await checkTarget(page, "quorum", page.getByRole("heading", { name: new RegExp(`^(${first}|${second})$`) }));
  });
});

test("a member has reached its quota", async (t) => {
  const cluster = await clusterFor(t, { flags: ["--quota-backend-bytes", "1048576"] });
  let count = 0;
  await eventually(async () => !(await put(cluster.url, `blob/${count++}`, "x".repeat(500_000))).ok);
  keepRequesting(t, () => put(cluster.url, "greeting", "hello"));
  const page = await checkFirstEntry(t, cluster.url, "quota", {
    reported: /etcd requests failed/,
    cause: /^n1 has reached its quota, and refuses writes/,
    colour: RED,
    effects: [/n1 uses .* of 1\.0 MiB/, /etcd requests failed/],
  });
  await checkTarget(page, "quota", page.getByRole("heading", { name: "n1" }));
});

test("a Redis keyspace is out of memory", async (t) => {
  const cluster = await clusterFor(t, { size: 3, listen: ["redis"] });
  await eventually(() => cluster.redis("SETRANGE blob 3000000 x"));
  await cluster.redis("CONFIG SET maxmemory 2mb");
  keepRequesting(t, () => cluster.redis("SET greeting hello"));
  const page = await checkFirstEntry(t, cluster.url, "redis", {
    reported: /redis requests failed/,
    cause: /^n1, n2, n3: the Redis keyspace redis is full/,
    colour: RED,
    effects: [/redis requests failed/],
  });
  assert.equal(await page.getByLabel("Keyspace").inputValue(), "redis");
  await checkTarget(page, "redis", page.getByText("blob", { exact: true }));
});

test("a route's only instance fails its check", async (t) => {
  const cluster = await clusterFor(t, { listen: ["gateway"], flags: OUTBOUND });
  const url = await serviceFor(t, () => 500);
  await eventually(() => cluster.althing("route", "add", "shop", "--service", "checkout"));
  await cluster.althing("service", "register", "checkout", "--port", new URL(url).port, "--http", `${url}/health`, "--interval", "1s");
  keepRequesting(t, () => fetch(`http://127.0.0.1:${cluster.members[0].ports.gateway}/`));
  const page = await checkFirstEntry(t, cluster.url, "route", {
    reported: /gateway requests failed/,
    cause: /^checkout is down/,
    colour: RED,
    effects: [/the route shop has no healthy instance/, /shop: 100% of requests fail/, /500/],
  });
  await checkTarget(page, "route", page.getByText(new URL(url).host, { exact: true }));
});

test("a saga's step keeps failing", async (t) => {
  const cluster = await clusterFor(t, { flags: OUTBOUND });
  const url = await serviceFor(t, () => 500);
  await cluster.althing("keyspace", "create", "system");
  const steps = [{ action: `${url}/charge`, compensate: `${url}/refund` }];
  const saga = { gid: "order-17", trans_type: "saga", retry_interval: 1, payloads: [""], steps };
  await eventually(async () => (await post(`${cluster.url}/api/dtmsvr/submit`, saga)).ok);
  const page = await checkFirstEntry(t, cluster.url, "saga", { reported: /order-17/, cause: /saga order-17 .*: status 500/, colour: AMBER });
  await checkTarget(page, "saga", page.getByText(`${url}/charge`));
});

test("a participant refuses to commit a transaction", async (t) => {
  const cluster = await clusterFor(t, { flags: OUTBOUND });
  const url = await serviceFor(t, (step) => (step === "/commit" ? 500 : 200));
  await cluster.althing("keyspace", "create", "system");
  await eventually(() => cluster.althing("resource", "add", "payments", url));
  // The command may wait for the participant.
  cluster.althing("tx", "run", "--id", "order-18", "--put", "orders/18=placed", "--call", 'payments: {"amount": 5}').catch(() => {});
  const page = await checkFirstEntry(t, cluster.url, "transaction", {
    reported: /is stuck/,
    cause: /transaction order-18 is stuck: resource payments/,
    colour: AMBER,
  });
  await see(page.getByRole("list", { name: "Events" }), "resource payments prepared");
  await checkTarget(page, "transaction", page.getByText("order-18"));
});

test("scheduled backups fail", async (t) => {
  const destination = await mkdtemp(path.join(tmpdir(), "althing-backups-"));
  const cluster = await clusterFor(t, { flags: ["--backup-to", destination, "--backup-interval", "2s"] });
  t.after(() => rm(destination, { recursive: true, force: true }));
  // A file takes the directory's place. A backup may create the directory again in between.
  await eventually(async () => {
    await rm(destination, { recursive: true, force: true });
    await writeFile(destination, "");
    return true;
  });
  const page = await checkFirstEntry(t, cluster.url, "backup", { reported: /backup failed/, cause: /scheduled backup failed/, colour: AMBER });
  await checkTarget(page, "backup", page.getByRole("heading", { name: "n1" }));
});

test("an etcd keyspace other than `default` is full", async (t) => {
  const cluster = await clusterFor(t);
  await cluster.althing("keyspace", "create", "events", "--quota", "64KiB");
  const write = () => cluster.althing("put", "--keyspace", "events", "report", "x".repeat(100_000));
  await eventually(() => write().then(() => false, () => true));
  keepRequesting(t, write);
  const page = await checkFirstEntry(t, cluster.url, "keyspace", {
    reported: /etcd requests failed/,
    cause: /the keyspace events is full/,
    colour: RED,
    effects: [/events: uses/, /etcd requests failed/],
  });
  assert.equal(await page.getByLabel("Keyspace").inputValue(), "events");
  await checkTarget(page, "keyspace", page.getByText("report", { exact: true }));
});
