// Every page with a million keys, 2,000 instances and one failing service. KEYS sets another number of keys.

import assert from "node:assert/strict";
import net from "node:net";
import { after, before, test } from "node:test";
import { launchBrowser, NARROW, screenshot, WIDE } from "../support/browser.js";
import { eventually, startCluster } from "./cluster.js";
import { goTo, keyList, openDashboard, PAGES, search, see } from "./page.js";

const KEYS = Number(process.env.KEYS ?? 1_000_000);
const BATCH = 1000;
const TRACE = "5b8efff798038103d269b633813fc60c";

let browser, cluster, page, problems, traffic;

const numbers = (length, first = 0) => Array.from({ length }, (_, index) => first + index);

async function send(method, path, body) {
  const response = await fetch(cluster.url + path, { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${await response.text()}`);
}

function register(service, port, Status, Output) {
  const ID = `${service}-${port}`;
  const Check = { CheckID: ID, Name: "ready", ServiceID: ID, Status, Output };
  return send("PUT", "/v1/catalog/register", { Node: `host-${port}`, Address: "127.0.0.1", Service: { ID, Service: service, Port: port }, Check });
}

before(async () => {
  cluster = await startCluster({ listen: ["redis", "memcached", "gateway"], flags: ["--zone", "north"] });
  await eventually(() => cluster.redis("SET greeting hello"));
  for (let first = 0; first < KEYS; first += BATCH) {
    await eventually(() => cluster.redis(`MSET ${numbers(BATCH, first).map((number) => `session:${number} x`).join(" ")}`));
  }
  await eventually(() => cluster.althing("route", "add", "checkout", "--service", "payments"));
  for (const port of numbers(20, 9000)) {
    await Promise.all(numbers(99).map((number) => register(`app-${number}`, port, "passing", "")));
    await register("payments", port, "critical", "the database refuses connections");
  }
  traffic = setInterval(() => fetch(`http://127.0.0.1:${cluster.members[0].ports.gateway}`).then((response) => response.text()).catch(() => undefined), 200);
  browser = await launchBrowser();
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

after(() => {
  clearInterval(traffic);
  return Promise.all([browser?.close(), cluster?.stop()]);
});

test("the front page names the failing service and its route", async () => {
  const list = page.getByRole("list", { name: "Problems" });
  await see(list, "the database refuses connections");
  await see(list.getByRole("listitem").filter({ hasText: "payments is down" }), "↳ checkout: 100% of requests fail");
  await list.getByText("payments is down: 0 of 20 instances healthy").click();
  await see(page, "0 of 20 passing");
  await page.getByRole("link", { name: "All services" }).click();
  await see(page, "2,000 instances of 100 services");
});

test("a Redis key is found by its name in one request, and by a rare prefix without paging", async () => {
  for (const key of numbers(5, KEYS - 5).map((number) => `session:${number}`)) {
    const { entries } = await (await fetch(`${cluster.url}/althing/v1/dashboard/keys?keyspace=redis&prefix=${key}`)).json();
    const size = Number(/^:(\d+)/.exec(await cluster.redis(`MEMORY USAGE ${key}`))[1]);
    assert.deepEqual(entries, [{ key, kind: "string", memory_bytes: size }]);
  }
  await goTo(page, "Keys");
  await page.getByLabel("Keyspace").selectOption("redis");
  await search(page, "Key or prefix", "greet");
  await keyList(page).getByText("greeting").click();
  await see(page.getByLabel("Value"), "hello");
  await screenshot(page, "scale-search");
});

test("a memcached value has no header, an eventual key shows its siblings, and Consul's keys have folders", async () => {
  const socket = net.connect(cluster.members[0].ports.memcached, "127.0.0.1");
  socket.write("set item 0 0 6\r\ncached\r\nquit\r\n");
  await socket.toArray();
  await page.getByLabel("Keyspace").selectOption("memcached");
  await keyList(page).getByText("item").click();
  await see(page.getByLabel("Value"), "cached");

  await send("PUT", "/v1/kv/app/a%20b%3F", 17);
  await page.getByLabel("Keyspace").selectOption("Consul KV");
  await keyList(page).getByText("app/").click();
  await keyList(page).getByText("a b?").click();
  await see(page.getByLabel("Value"), "17");

  await cluster.althing("keyspace", "create", "carts", "--model", "eventual", "--replicas", "1");
  for (const item of ["tea", "milk"]) {
    await send("PUT", "/althing/v1/eventual/carts/keys/ann/%FF", { item });
  }
  await page.getByLabel("Keyspace").selectOption("carts");
  await keyList(page).getByText("ann/\\xff").click();
  await page.getByText("2 siblings").waitFor();
  await screenshot(page, "scale-eventual");
});

test("a trace is found by short id, operation and time, and shows its exception", async () => {
  const at = `${Date.parse("2026-01-02T03:04:05")}000000`;
  const attributes = [{ key: "exception.stacktrace", value: { stringValue: "TypeError: no card\n    at charge (pay.js:17)" } }];
  const span = { traceId: TRACE, spanId: TRACE.slice(16), name: "charge card", startTimeUnixNano: at, endTimeUnixNano: at.replace(/0{6}$/, "900000") };
  await send("POST", "/v1/traces", { resourceSpans: [{ scopeSpans: [{ spans: [{ ...span, status: { code: 2 }, events: [{ name: "exception", timeUnixNano: at, attributes }] }] }] }] });
  const found = page.getByRole("link", { name: "charge card" });
  for (const narrow of [() => search(page, "Trace id", TRACE.slice(0, 8)), () => search(page, "Trace id", "CHARGE"), () => page.getByLabel("To", { exact: true }).fill("2026-01-02T03:04")]) {
    await goTo(page, "Traces");
    await page.getByRole("link", { name: "GET checkout" }).first().waitFor();
    await narrow();
    await eventually(async () => (await page.locator(".row-link").count()) === 1 && found.isVisible());
  }
  await found.click();
  await page.locator("summary").click();
  await page.getByText("at charge (pay.js:17)").waitFor();
  await screenshot(page, "scale-exception");
});

test("the failure is an anomaly that can be silenced", async () => {
  await goTo(page, "Anomalies");
  await page.locator(".card", { hasText: "checkout" }).getByRole("button", { name: "Silence" }).first().click();
  await see(page, "silenced");
  assert.match(await cluster.althing("anomaly", "list"), /\(silenced\)/);
  await screenshot(page, "scale-silenced");
  await page.getByRole("button", { name: "Remove" }).click();
  await page.getByRole("table", { name: "Silences" }).waitFor({ state: "detached" });
});

test("every page loads, and fits a phone", async () => {
  await send("POST", "/api/dtmsvr/submit", { gid: "order-17", trans_type: "saga", steps: [{ action: "", compensate: "" }], payloads: [""] });
  for (const view of [...PAGES.map((title) => title.toLowerCase()), "keys?keyspace=redis", "cluster?member=n1"]) {
    await page.goto(`${cluster.url}/ui/#/${view}`);
    await page.reload();
    await eventually(async () => (await page.locator("main :is(.card, .empty)").count()) > 0 && (await page.getByRole("progressbar").count()) === 0);
    assert.equal(await page.getByText("Cannot load this").count(), 0, view);
    if (view === "cluster") {
      await see(page, "↳ checkout: 100% of requests fail");
    }
    await screenshot(page, `scale-${view.replace(/\W/g, "-")}`, { fullPage: view.startsWith("cluster") });
    await page.setViewportSize(NARROW);
    await eventually(() => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    const { x, width } = await eventually(async () => {
      const box = await page.getByRole("navigation", { name: "Pages" }).locator("[aria-current]").boundingBox();
      return box.x + box.width <= NARROW.width && box;
    });
    assert.ok(x >= 0 && width > 0, `the menu hides the current page of ${view}`);
    await page.setViewportSize(WIDE);
  }
  assert.deepEqual(problems, []);
});
