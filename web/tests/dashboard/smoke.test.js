// The short test: one member, from empty pages to pages that show hostile text.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { ALTHING, bidirectionalControls, launchBrowser, screenshot } from "../support/browser.js";
import { run, startCluster } from "./cluster.js";
import { goTo, keyList, memberCard, openDashboard, see } from "./page.js";

const HOSTILE = "<script>alert(1)<img src=x onerror=alert(2)>";

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster();
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

/** Runs the first command that the page suggests, as a shell would. */
async function runSuggestion() {
  const command = await page.locator(".command code").first().textContent();
  await run("sh", ["-c", `althing() { "$0" "$@"; }; ${command}`, ALTHING]);
}

test("the cluster page shows the leader and the doctor's findings", async () => {
  await see(memberCard(page, "n1"), "Leader");
  await see(page.getByRole("list", { name: "Findings" }), "a single-member cluster: it tolerates no failure");
});

test("what an empty page says to type fills it", async () => {
  await goTo(page, "Keys");
  await see(page, "No keys yet");
  await screenshot(page, "empty-keys");
  await runSuggestion();
  await see(keyList(page), "greeting");

  await goTo(page, "Transactions");
  await see(page, "Not used yet");
  await runSuggestion();
  await see(page, "No recent transactions");
  await screenshot(page, "empty-transactions");
  await runSuggestion();
  await see(page.getByRole("list", { name: "Events" }), "keyspace default committed");
});

test("sagas and Consul's keys can be browsed", async () => {
  await goTo(page, "Sagas");
  await see(page, "No sagas");
  await runSuggestion();
  await see(page.getByRole("table", { name: "Calls" }), "Succeeded");

  await goTo(page, "Keys");
  await page.getByLabel("Keyspace").selectOption("Consul KV");
  await see(page, "No keys yet");
  await runSuggestion();
  await keyList(page).getByText("greeting").click();
  await see(page.getByLabel("Value"), "hello");
});

test("the map of shards leads to a member's history", async () => {
  await goTo(page, "Shards");
  await see(page.getByRole("row", { name: "system" }), "Leader");
  await page.getByRole("link", { name: "n1" }).click();
  await page.locator(".legend span", { hasText: /^resident [1-9]/ }).waitFor();
});

test("the other pages say what to type, too", async () => {
  for (const [title, command] of [["Locks", /lock deploy/], ["Services", /route add/], ["Anomalies", /kill -STOP/]]) {
    await goTo(page, title);
    // An overloaded machine can have anomalies.
    await page.locator(".command", { hasText: command }).or(page.locator(".incident")).first().waitFor();
    await screenshot(page, `empty-${title.toLowerCase()}`);
  }
});

test("a key, its value and a service that are named like markup show as text", async () => {
  await cluster.althing("put", HOSTILE, `${HOSTILE}</script>`);
  await cluster.althing("service", "register", HOSTILE, "--port", "9000");

  await goTo(page, "Keys");
  await keyList(page).getByRole("link", { name: HOSTILE }).click();
  await see(page.getByLabel("Value"), `${HOSTILE}</script>`);
  assert.equal(await page.locator("main :is(script, img)").count(), 0);

  await goTo(page, "Services");
  await page.getByRole("link", { name: HOSTILE }).click();
  await page.getByRole("heading", { name: HOSTILE }).waitFor();
  await screenshot(page, "hostile-service");
  assert.equal(await page.locator("main :is(script, img)").count(), 0);
  assert.deepEqual(problems, []);
});

test("bidirectional controls in a name or a value are spelled out, and links still find the name", async () => {
  const [name, spelled] = ["web\u202egnp\u2067\u200f", String.raw`web\u{202e}gnp\u{2067}\u{200f}`];
  await cluster.althing("put", "reversed", name);
  await cluster.althing("service", "register", name, "--port", "9001");

  await goTo(page, "Keys");
  await keyList(page).getByRole("link", { name: "reversed" }).click();
  await see(page.getByLabel("Value"), spelled);

  await goTo(page, "Services");
  await page.getByRole("link", { name: spelled }).click();
  await page.getByRole("heading", { name: spelled }).waitFor();
  await page.getByText(":9001").first().waitFor();
  assert.deepEqual(await bidirectionalControls(page), []);
  assert.deepEqual(problems, []);
});
