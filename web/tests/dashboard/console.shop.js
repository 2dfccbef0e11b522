// An operator finds and mends the stuck work of the example shop, with authentication on and behind a plain proxy.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import http from "node:http";
import net from "node:net";
import { hostname } from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { ALTHING, launchBrowser, NARROW, PROXY_HOST, screenshot, WIDE } from "../support/browser.js";
import { eventually, freePort, startCluster } from "./cluster.js";
import { act, goTo, logIn, openDashboard, see, workRow } from "./page.js";

const SHOP = process.env.SHOP ?? path.join(import.meta.dirname, "../../../target/clients/debug/shop");
/** A holder counts as hung after a minute. */
const STALL_DEADLINE_MS = 150_000;
const LAMP_LOCK = "shop/locks/lamp";

const processes = [];
/** The paths and bodies of the calls that the shop's partners have accepted. */
const accepted = [];
let isMailerDown = true;
let browser, cluster, partners, proxy, page, problems, holder;

before(async () => {
  partners = http.createServer(async (request, response) => {
    const call = `${request.url.split("?")[0]} ${Buffer.concat(await request.toArray())}`;
    const fails = call.startsWith("/mail") ? isMailerDown : call.startsWith('/invoice {"id":1,');
    accepted.push(...(fails ? [] : [call]));
    response.writeHead(fails ? 500 : 200, { "content-type": "text/html" }).end(fails ? "template not found" : "SUCCESS");
  });
  await once(partners.listen(0, "127.0.0.1"), "listening");
  cluster = await startCluster({ size: 3, listen: ["gateway", "zookeeper"], flags: ["--allow-outbound", "127.0.0.1"] });
  proxy = await startProxy();
  browser = await launchBrowser();
  ({ page, problems } = await openDashboard(browser, proxy));
});

after(async () => {
  processes.forEach((child) => child.kill());
  await browser?.close();
  partners?.close();
  await cluster?.stop();
});

const partner = (route) => `http://127.0.0.1:${partners.address().port}/${route}`;
const asRoot = (command) => cluster.althing("--user", "root:rootpw", ...command.split(" "));
const row = (name) => workRow(page, name);
const wasCalled = (start) => accepted.some((call) => call.startsWith(start));

function start(program, args, env = {}) {
  const child = spawn(program, args, { stdio: "ignore", env: { ...process.env, ALTHING_ENDPOINTS: cluster.url, ...env } }).on("error", assert.ifError);
  processes.push(child);
  child.unref();
  return child;
}

async function startProxy() {
  const port = await freePort(23_000);
  const file = path.join(cluster.directory, "nginx.conf");
  const server = `server { listen 127.0.0.1:${port}; location /ops/ { proxy_pass ${cluster.url}/; } }`;
  await writeFile(file, `daemon off; pid ${file}.pid; events {} http { access_log off; proxy_buffering off; ${server} }`);
  start("nginx", ["-e", "stderr", "-c", file]);
  await eventually(() => fetch(`http://127.0.0.1:${port}/`));
  return `http://${PROXY_HOST}:${port}/ops`;
}

function call(method, route, body, user = "root") {
  return fetch(cluster.url + route, { method, body: JSON.stringify(body), headers: { authorization: `Basic ${btoa(`${user}:${user}pw`)}` } });
}

async function order(id, item) {
  return (await fetch(`http://127.0.0.1:${cluster.members[0].ports.gateway}/shop/orders/${id}`, { method: "PUT", body: item })).ok;
}

/** Opens a session, and creates a lock's node as Curator does. */
async function holdZooKeeperLock() {
  const ints = (...values) => Buffer.from(Int32Array.from(values).buffer).swap32();
  const sized = (bytes) => Buffer.concat([ints(bytes.length), Buffer.from(bytes)]);
  const create = (node, flags) => Buffer.concat([ints(1, 1), sized(node), sized("10.0.0.7"), ints(1, 31), sized("world"), sized("anyone"), ints(flags)]);
  const socket = net.connect(cluster.members[0].ports.zookeeper, "127.0.0.1").unref();
  for (const packet of [ints(0, 0, 0, 40_000, 0, 0, 16, 0, 0, 0, 0), create("/reindex", 0), create("/reindex/_c_1-lock-", 3)]) {
    socket.write(sized(packet));
    await once(socket, "data", { signal: AbortSignal.timeout(5000) });
  }
  return socket;
}

async function followProblem(text) {
  await goTo(page, "Cluster");
  await page.getByRole("list", { name: "Problems" }).getByRole("link", { name: text }).first().click({ timeout: STALL_DEADLINE_MS });
}

async function stuckWork() {
  return JSON.parse(await asRoot("work --json")).work.filter(({ state }) => state !== "active");
}

test("the locks of all protocols are listed by every member, and a proxied page names the setting that it lacks", async () => {
  const session = await eventually(async () => (await (await call("PUT", "/v1/session/create", { Name: "nightly-report" })).json()).ID);
  await call("PUT", `/v1/kv/reports/lock?acquire=${session}`);
  // The same session also waits for a semaphore, which it does not hold.
  await call("PUT", "/v1/kv/slots/.lock", { Limit: 1, Holders: { other: true } });
  await call("PUT", `/v1/kv/slots/${session}?acquire=${session}`);
  await cluster.althing("keyspace", "create", "jobs", "--replicas", "1");
  await eventually(async () => (await call("POST", "/althing/v1/locks/acquire?keyspace=jobs", { name: "export", label: "exporter", ttl_seconds: 900 })).ok);
  const zookeeper = await eventually(holdZooKeeperLock);
  for (const { url } of cluster.members) {
    const { work, unread } = await (await fetch(`${url}/althing/v1/work`)).json();
    assert.deepEqual([work.map(({ id }) => id).sort(), unread], [["/reindex", "export", "reports/lock"], []]);
  }
  assert.match(await cluster.althing("locks"), /10\.0\.0\.7, session[^]*nightly-report on node/);

  await goTo(page, "Locks");
  await row("zookeeper/zookeeper/reindex").waitFor();
  await screenshot(page, "console-other-locks");
  await act(page, "consul/reports/lock", "Break", `--cors ${new URL(proxy).origin}`);
  zookeeper.destroy();
});

test("the shop gets a saga in doubt, two failing subscribers and a hung holder", async () => {
  const saga = { gid: "shop-refund-7", trans_type: "saga", payloads: [""], steps: [{ action: "service://bank/refund", compensate: "service://bank/undo" }] };
  assert.ok((await call("POST", "/api/dtmsvr/submit", saga)).ok);
  const backup = path.join(cluster.directory, "backup");
  await cluster.althing("snapshot", "save", "--all", backup);
  await cluster.althing("snapshot", "restore", backup, "--keyspace", "system", "--replace");
  for (const command of [
    `service register bank --address 127.0.0.1 --port ${partners.address().port}`,
    `subscription add shop-orders mailer ${partner("mail")} --set-aside-after 1`,
    `subscription add shop-orders invoices ${partner("invoice")}`,
    "user add root:rootpw",
    "user grant-role root root",
    "user add olga:olgapw",
    "user grant-role olga root",
    "user add vic:vicpw",
    "role add support",
    "role grant-permission support read shop/ --prefix --keyspace default",
    "role grant-permission support readwrite shop- --prefix --scope sagas",
    "user grant-role vic support",
    "user add nobody:nobodypw",
    "auth enable",
  ]) {
    await eventually(() => cluster.althing(...command.split(" ")).then(() => true));
  }
  const login = { ALTHING_USER: "root", ALTHING_PASSWORD: "rootpw" };
  holder = start(ALTHING, ["lock", LAMP_LOCK, "--ttl", "30", "--", "sleep", "900"], login);
  await eventually(async () => (await asRoot("locks")).includes(`pid ${holder.pid}`));
  for (let count = 0; count < 5; count += 1) {
    start(ALTHING, ["lock", LAMP_LOCK, "--ttl", "30", "--", "true"], login);
  }
  start(SHOP, [], login);
  await eventually(() => order(1, "desk"));
  await eventually(() => order(2, "desk"));
  assert.equal(await order(3, "lamp"), false);
});

test("a user without the right sees the work, and cannot act on it", async () => {
  await logIn(page, "vic", "vicpw");
  await goTo(page, "Open work");
  await row(`lock/default/${LAMP_LOCK}`).getByText("Stuck").waitFor({ timeout: STALL_DEADLINE_MS });
  const { work } = await (await call("GET", "/althing/v1/work", undefined, "vic")).json();
  for (const name of [`lock/default/${LAMP_LOCK}`, "dtm/shop-refund-7", "subscription/shop-orders/invoices"]) {
    await row(name).getByText(/^Needs /).waitFor();
    assert.equal(await row(name).getByRole("button", { disabled: false }).count(), 0);
    for (const { method, path, body } of work.find((item) => item.name.startsWith(name)).actions) {
      assert.equal((await call(method, path, body, "vic")).status, 403, path);
    }
  }
  await screenshot(page, "console-without-rights");
  assert.deepEqual(await (await call("GET", "/althing/v1/work", undefined, "nobody")).json(), { work: [], more: false, unread: [] });
  await page.getByRole("button", { name: "Log out" }).click();
});

test("another site's page cannot act, even with the operator's password", async () => {
  const before = await stuckWork();
  // Not `openPage`: while it intercepts requests, Playwright answers the preflights itself.
  const foreign = await browser.newPage();
  await foreign.goto(partner("page").replace("127.0.0.1", PROXY_HOST));
  for (const { path, body } of before.flatMap(({ actions }) => actions)) {
    const request = { method: "POST", body: JSON.stringify(body), headers: { authorization: `Basic ${btoa("olga:olgapw")}`, "althing-same-origin": "1" } };
    assert.equal(await foreign.evaluate(([url, init]) => fetch(url, init).then(() => "sent", () => "blocked"), [proxy + path, request]), "blocked");
  }
  await foreign.close();
  assert.deepEqual((await stuckWork()).map(({ name }) => name), before.map(({ name }) => name));
});

test("the front page, the list and the metrics agree", async () => {
  await logIn(page, "olga", "olgapw");
  await goTo(page, "Cluster");
  await page.getByRole("link", { name: "1 saga is in doubt" }).waitFor();
  await screenshot(page, "console-problems");
  await goTo(page, "Open work");
  await row("dtm/shop-refund-7").waitFor();
  await screenshot(page, "console-work");
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize(NARROW);
  await eventually(() => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await screenshot(page, "console-work-narrow");
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(WIDE);

  const metrics = async () => (await Promise.all(cluster.members.map(async ({ url }) => (await fetch(`${url}/metrics`)).text()))).join();
  for (const { kind, state } of await stuckWork()) {
    await eventually(async () => (await metrics()).includes(`althing_open_work{kind="${kind}",state="${state}"} 1`));
  }
  assert.match(await metrics(), /pending_messages\{topic="shop-orders",subscription="invoices"\} 2/);
});

test("the operator skips a poisoned message, and retries those that were set aside", async () => {
  await followProblem("the outbox");
  await page.getByRole("link", { name: "Show 2" }).click();
  await page.getByRole("table", { name: "Set aside" }).getByText('"id":2').waitFor();
  await row("subscription/shop-orders/invoices").getByText("500").waitFor();
  await screenshot(page, "console-subscriptions");
  const preview = page.getByRole("table", { name: "Messages to give up" }).locator("tbody tr");
  for (const [name, button, ids] of [["subscription/shop-orders/invoices", "Skip one", [1]], ["subscription/shop-orders/invoices", "Discard all", [1, 2]], ["set-aside/shop-orders/mailer", "Discard all", [1, 2]]]) {
    await row(name).getByRole("button", { name: button }).click();
    await preview.first().waitFor();
    assert.deepEqual((await preview.allTextContents()).map((text) => Number(/"id":(\d+)/.exec(text)[1])), ids);
    await screenshot(page, "console-discard");
    await page.getByRole("button", { name: "Cancel" }).click();
  }
  await act(page, "subscription/shop-orders/invoices", "Skip one", "The message is skipped");
  await eventually(() => wasCalled('/invoice {"id":2,'));
  await act(page, "set-aside/shop-orders/mailer", "Retry", "failed again");
  isMailerDown = false;
  await act(page, "set-aside/shop-orders/mailer", "Retry", "Retried");
  assert.ok(wasCalled('/mail {"id":1,') && wasCalled('/mail {"id":2,'));
});

test("the operator breaks the hung holder's lock, once that is confirmed", async () => {
  const name = `lock/default/${LAMP_LOCK}`;
  await goTo(page, "Cluster");
  const entry = page.getByRole("list", { name: "Problems" }).getByRole("listitem").filter({ hasText: `${LAMP_LOCK} is stuck` });
  await entry.getByRole("button", { name: "Break" }).waitFor({ timeout: STALL_DEADLINE_MS });
  assert.match(await entry.getByRole("link").textContent(), new RegExp(`^${LAMP_LOCK} is stuck: .*pid ${holder.pid}`));
  const visible = await page.locator("main").innerText();
  assert.equal(visible.match(/has held it/g).length, 1, "one problem appears once");
  assert.doesNotMatch(visible, /`/);
  await screenshot(page, "console-stuck-lock", { fullPage: true });
  await followProblem(`${LAMP_LOCK} is stuck`);
  await row(name).getByText(`@${hostname()}, pid ${holder.pid}`).waitFor();
  await row(name).getByRole("link").click();
  await page.getByRole("list", { name: `Queue of ${LAMP_LOCK}` }).getByRole("button", { name: "Break" }).click();
  await screenshot(page, "console-confirmation");
  await page.getByRole("button", { name: "Cancel" }).click();
  assert.ok((await asRoot("locks")).includes(`pid ${holder.pid}`));

  await goTo(page, "Open work");
  await act(page, name, "Break", "The lock is broken");
  await eventually(() => order(3, "lamp"));
  await act(page, "consul/reports/lock", "Break", "The lock is broken");
});

test("the operator decides the saga in doubt", async () => {
  await followProblem("1 saga is in doubt");
  await row("dtm/shop-refund-7").getByRole("link").click();
  await see(page.getByRole("list", { name: "Sagas" }), "In doubt");
  await row("dtm/shop-refund-7").waitFor();
  await screenshot(page, "console-saga");
  assert.equal(wasCalled("/refund"), false);
  await act(page, "dtm/shop-refund-7", "Commit", "going forward");
  await see(page.getByRole("table", { name: "Calls" }), "Succeeded");
  assert.ok(wasCalled("/refund"));
});

test("nothing is stuck any more, and the audit log has each action with its user", async () => {
  await eventually(async () => (await stuckWork()).length === 0);
  const olgas = (await cluster.logs()).split("\n").filter((line) => line.includes("olga")).join("\n");
  for (const action of [`from the lock ${LAMP_LOCK}`, "held the lock reports/lock", "discarded", "repeat messages", "Commit for work in doubt"]) {
    assert.ok(olgas.includes(action), `${action} is not in:\n${olgas}`);
  }
  assert.deepEqual(problems, []);
});
