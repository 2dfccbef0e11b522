// Other sites, the content security policy, and then logins and rights.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { after, before, test } from "node:test";
import { launchBrowser, openPage, screenshot } from "../support/browser.js";
import { eventually, startCluster } from "./cluster.js";
import { goTo, keyList, logIn, openDashboard, see } from "./page.js";

let browser, cluster, site;

/** Two origins of the test's own empty page, of which `--cors` names one. */
const siteUrl = (host) => `http://${host}:${site.address().port}`;
const NAMED = "127.0.0.1";
const FOREIGN = "localhost";

before(async () => {
  site = http.createServer((_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<!doctype html>"));
  await once(site.listen(0, "127.0.0.1"), "listening");
  browser = await launchBrowser();
  cluster = await startCluster({ listen: ["redis", "gateway"], flags: ["--cors", `*,${siteUrl(NAMED)}`] });
  await eventually(() => cluster.redis("SET app:color blue", "SET secret:password hunter2"));
  const body = JSON.stringify({ Node: "host", Address: NAMED, Service: { Service: "web", Port: site.address().port } });
  await eventually(async () => (await fetch(`${cluster.url}/v1/catalog/register`, { method: "PUT", body })).ok);
  await eventually(() => cluster.althing("route", "add", "public", "--service", "web"));
  await cluster.althing("route", "add", "hidden", "--host", "hidden.test", "--service", "web");
  await cluster.althing("put", "app/color", "blue");
  await cluster.althing("put", "secret/password", "hunter2");
});

after(() => Promise.all([browser?.close(), cluster?.stop(), site?.close()]));

async function pageOf(host) {
  const { page } = await openPage(browser);
  await page.goto(siteUrl(host));
  return page;
}

/** Takes a lock by the kind of request that a browser sends without asking first. */
function acquireFrom(page, name) {
  const send = ([url, body]) => fetch(url, { method: "POST", mode: "no-cors", credentials: "include", body }).then(() => undefined);
  return page.evaluate(send, [`${cluster.url}/althing/v1/locks/acquire`, JSON.stringify({ name, ttl_seconds: 600 })]);
}

function readFrom(page, path) {
  return page.evaluate((url) => fetch(url).then((response) => response.status, () => "blocked"), cluster.url + path);
}

test("another site can neither write nor read, unless --cors names it", async () => {
  const [foreign, named] = [await pageOf(FOREIGN), await pageOf(NAMED)];
  await acquireFrom(foreign, "secret/foreign");
  await acquireFrom(named, "secret/named");
  const { locks } = await (await fetch(`${cluster.url}/althing/v1/locks`)).json();
  assert.deepEqual(locks.map(({ name }) => name), ["secret/named"]);

  for (const path of ["/althing/v1/dashboard/keys", "/althing/v1/doctor", "/v1/catalog/services", "/api/dtmsvr/all"]) {
    assert.equal(await readFrom(foreign, path), "blocked", path);
  }
  assert.equal(await readFrom(named, "/althing/v1/locks"), 200);
  assert.equal(await readFrom(foreign, "/version"), 200, "etcd's own routes follow the * in --cors");
});

test("another site can link to the dashboard, but not frame it", async () => {
  const page = await pageOf(NAMED);
  const framed = page.waitForResponse(`${cluster.url}/ui/`);
  await page.evaluate(async (url) => {
    const frame = Object.assign(document.createElement("iframe"), { src: url });
    await new Promise((resolve) => document.body.appendChild(frame).addEventListener("load", resolve));
  }, `${cluster.url}/ui/`);
  assert.equal((await framed).status(), 403);
  // For where browsers do not say that a request is for a frame.
  assert.match((await fetch(`${cluster.url}/ui/`)).headers.get("content-security-policy"), /frame-ancestors 'none'/);

  const foreign = await pageOf(FOREIGN);
  await foreign.evaluate((url) => location.assign(url), `${cluster.url}/ui`);
  await see(foreign.getByRole("status"), "All members up");
});

test("another site's link cannot reach a GET route that writes", async () => {
  const page = await pageOf(FOREIGN);
  await page.evaluate((url) => location.assign(url), `${cluster.url}/api/dtmsvr/resetCronTime`);
  await page.getByText("link or image may not write here").waitFor();
  assert.equal((await fetch(`${cluster.url}/api/dtmsvr/resetCronTime`)).status, 200);
});

test("the policy stops markup, scripts and connections that a bug might let in", async () => {
  const { page, problems } = await openDashboard(browser, cluster.url);
  await assert.rejects(page.evaluate(() => document.write("<b>")), /TrustedHTML/);
  await assert.rejects(page.addScriptTag({ content: "alert(1)" }));
  await assert.rejects(page.evaluate((url) => fetch(url, { mode: "no-cors" }), siteUrl(NAMED)));
  assert.ok(problems.length > 0 && problems.every((problem) => problem.startsWith("policy")), String(problems));
  await page.close();
});

test("with authentication on, a user logs in and sees only what their roles allow", async () => {
  await Promise.all(browser.contexts().map((context) => context.close()));
  const { page, problems } = await openDashboard(browser, cluster.url);
  await see(page.getByRole("status"), "All members up");
  for (const command of [
    "user add root:rootpw",
    "user grant-role root root",
    "user add alice:alicepw",
    "role add app",
    "role grant-permission app read app --prefix",
    "role grant-permission app read app --prefix --keyspace redis",
    "role grant-permission app write secret --prefix",
    "role grant-permission app write secret --prefix --keyspace redis",
    "role grant-permission app read public --scope routes",
    "user grant-role alice app",
    "user add watcher:watcherpw",
    "user grant-role watcher althing:monitoring",
    "auth enable",
  ]) {
    await cluster.althing(...command.split(" "));
  }
  const answers = [];
  page.on("response", (response) => answers.push(response.text().catch(() => "")));

  await logIn(page, "alice", "wrong");
  await see(page.getByRole("alert"), "Wrong user name or password.");
  await screenshot(page, "login");
  await logIn(page, "alice", "alicepw");

  await goTo(page, "Keys");
  await see(keyList(page), "app/");
  await page.getByLabel("Keyspace").selectOption("redis");
  await keyList(page).getByText("app:color").click();
  await see(page.getByLabel("Value"), "blue");
  await goTo(page, "Locks");
  await see(page, "No lock is held");
  await goTo(page, "Services");
  await see(page.getByRole("row", { name: "public" }), "closed");
  assert.doesNotMatch((await Promise.all(answers)).join(), /secret[/:]|hidden\.test|"name":"hidden"/);

  for (const view of ["keys?key=secret/password", "traces", "operations", "keys?keyspace=redis&key=secret:password", "anomalies", "keys?keyspace=system"]) {
    await goTo(page, "Cluster");
    await page.goto(`${cluster.url}/ui/#/${view}`);
    await see(page, "You may not read this");
  }
  await screenshot(page, "denied");
  assert.deepEqual(await page.context().cookies(), []);

  const headers = { authorization: `Bearer ${await page.evaluate(() => sessionStorage.getItem("althing-token"))}` };
  const statusOfCopiedTab = async () => (await fetch(`${cluster.url}/althing/v1/dashboard/keys`, { headers })).status;
  assert.equal(await statusOfCopiedTab(), 200);
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByRole("heading", { name: "Log in to Althing" }).waitFor();
  assert.equal(await statusOfCopiedTab(), 401);
  await logIn(page, "watcher", "watcherpw");
  await goTo(page, "Anomalies");
  await page.getByText("Nothing abnormal").or(page.locator(".incident")).first().waitFor();

  await page.getByRole("button", { name: "Log out" }).click();
  await logIn(page, "root", "rootpw");
  await goTo(page, "Keys");
  await see(keyList(page), "secret/");

  await cluster.althing("--user", "root:rootpw", "user", "passwd", "root", "--new-user-password", "changed");
  await page.getByRole("heading", { name: "Log in to Althing" }).waitFor();
  assert.deepEqual(problems, []);
});

test("without a login, no route of the dashboard gives data", async () => {
  for (const path of ["dashboard/cluster", "dashboard/gateways", "dashboard/history", "dashboard/services", "dashboard/keys", "dashboard/value?key=app/color", "doctor", "operations", "work", "work/locks", "work/sagas", "work/deliveries"]) {
    assert.equal((await fetch(`${cluster.url}/althing/v1/${path}`)).status, 401, path);
  }
});
