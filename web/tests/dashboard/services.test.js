// Services and routes are shown by what their checks and the gateway have seen.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { launchBrowser, NARROW, WIDE } from "../support/browser.js";
import { eventually, keepRequesting, serviceFor, startCluster } from "./cluster.js";
import { checkLooks, openDashboard, see } from "./page.js";

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster({ listen: ["gateway"], flags: ["--allow-outbound", "127.0.0.1"] });
  await eventually(() => cluster.althing("route", "add", "old", "--path", "/old", "--service", "retired"));
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

afterEach(() => assert.deepEqual(problems, []));
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const open = (view) => page.goto(`${cluster.url}/ui/#/${view}`);
const gateway = (path) => fetch(`http://127.0.0.1:${cluster.members[0].ports.gateway}${path}`);
const entry = (text) => page.getByRole("list", { name: "Problems" }).getByRole("listitem").filter({ hasText: text });

/** Each check is its status and its output. */
async function register(service, id, port, ...checks) {
  const Checks = checks.map(([Status, Output], index) => ({ CheckID: `${id}-${index}`, Name: "check", ServiceID: id, Status, Output }));
  const body = JSON.stringify({ Node: "host", Address: "127.0.0.1", Service: { ID: id, Service: service, Port: Number(port) }, Checks });
  assert.ok((await fetch(`${cluster.url}/v1/catalog/register`, { method: "PUT", body })).ok);
}

test("the errors of one route are not blamed on another that has no instance", async (t) => {
  await register("web", "web-1", new URL(await serviceFor(t, () => 500)).port, ["passing", ""]);
  await cluster.althing("route", "add", "web", "--path", "/web", "--service", "web");
  keepRequesting(t, () => gateway("/web"));
  await open("cluster");
  await entry("requests to the route web").getByText("gateway requests failed").waitFor();
  assert.doesNotMatch(await entry("the route old has no healthy instance").textContent(), /↳/);
  await checkLooks(page, "problems");
  await entry("requests to the route web").getByRole("link").click();
  assert.equal(await page.getByRole("textbox").inputValue(), "web");
});

test("a backend that passes its check and fails its requests is shown as ejected", async (t) => {
  const [good, bad] = [await serviceFor(t, () => 200), await serviceFor(t, () => 500)].map((url) => new URL(url));
  await register("cart", "cart-1", good.port, ["passing", ""]);
  await register("cart", "cart-2", bad.port, ["passing", ""]);
  await cluster.althing("route", "add", "carts", "--path", "/cart", "--service", "cart");
  keepRequesting(t, () => Promise.all([gateway("/cart"), gateway("/cart")]));
  await open("services");
  await see(page.getByRole("table", { name: "Services" }), "2 of 2 passing, 1 ejected");
  await open("services?service=cart");
  await see(page.getByRole("row", { name: bad.host }), "ejected");
  await see(page.getByRole("row", { name: good.host }), "passing");
  await checkLooks(page, "ejected");
});

test("an ejected backend that waits for a visitor's trial is not counted as available", async (t) => {
  const backends = [await serviceFor(t, () => 200), await serviceFor(t, () => 500)].map((url) => new URL(url).host);
  await cluster.althing("route", "add", "quiet", "--path", "/quiet", "--backends", backends.join(","), "--eject-after", "1", "--eject-for", "1ms");
  await eventually(async () => (await gateway("/quiet")).status === 500);
  await open("services");
  await see(page.getByRole("row", { name: "quiet" }), "1 of 2, 1 ejected");
});

test("a route with fixed backends names them", async () => {
  await cluster.althing("route", "add", "fixed", "--path", "/fixed", "--backends", "127.0.0.1:9");
  await open("services");
  await see(page.getByRole("row", { name: /^fixed/ }), "127.0.0.1:9");
  await checkLooks(page, "routes");
});

test("an instance shows the whole reason of its worst check, also on a phone", async () => {
  const reason = "the database at db-7.internal.example:5432 refuses connections, and the pool of 40 is exhausted";
  await register("search", "search-1", 9001, ["warning", "the disk is nearly full"], ["critical", reason]);
  await register("search", "search-2", 9002, ["critical", ""]);
  await register("search", "search-3", 9003, ["passing", ""]);
  await open("services?service=search");
  await see(page.getByRole("row", { name: "search-2" }), "The check search-2-0 has reported no output.");
  await page.setViewportSize(NARROW);
  const shown = page.getByRole("row", { name: "search-1" }).getByText(reason);
  assert.ok(await shown.evaluate((element) => element.scrollWidth <= element.clientWidth && element.getBoundingClientRect().right <= innerWidth));
  await checkLooks(page, "instances");
});

test("a service that has lost most of its instances is a problem, and the count of problems is not cut off", async () => {
  for (let number = 0; number < 10; number += 1) {
    await register(`down-${number}`, `down-${number}`, 9100, ["critical", "refused"]);
  }
  await page.setViewportSize({ ...WIDE, width: 1280 });
  await open("cluster");
  await page.getByRole("button", { name: /^Show all/ }).click();
  assert.equal(await entry("search: 2 of 3 instances critical").getAttribute("class"), "warning");
  const count = page.getByRole("button", { name: /^\d\d problems$/ });
  const [own, tile] = [await count.boundingBox(), await page.locator(".tiles > div", { has: count }).boundingBox()];
  assert.ok(own.x + own.width <= tile.x + tile.width && own.height < 40, JSON.stringify([own, tile]));
});
