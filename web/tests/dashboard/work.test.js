// The buttons of stuck transactions and of work in doubt have the effect that they report.

import assert from "node:assert/strict";
import path from "node:path";
import { after, afterEach, before, test } from "node:test";
import { launchBrowser } from "../support/browser.js";
import { eventually, serviceFor, startCluster } from "./cluster.js";
import { act, checkLooks, openDashboard, see, workRow } from "./page.js";

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster({ flags: ["--allow-outbound", "127.0.0.1"] });
  await cluster.althing("keyspace", "create", "system");
  ({ page, problems } = await openDashboard(browser, cluster.url));
  await page.goto(`${cluster.url}/ui/#/work`);
});

afterEach(() => assert.deepEqual(problems, []));
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const post = (route, body) => fetch(cluster.url + route, { method: "POST", body: JSON.stringify(body) });
const isStored = async (key) => (await (await post("/v3/kv/range", { key: btoa(key) })).json()).kvs !== undefined;
const ended = (name) => workRow(page, name).waitFor({ state: "detached" });

/** A service that fails the calls to `failing` until it is mended. `accepted` has the paths of the others. */
async function partnerFor(t, failing, failure = () => 500) {
  const partner = { accepted: [], mend: () => (failing = undefined) };
  partner.url = await serviceFor(t, (url) => {
    const step = url.split("?")[0];
    if (step === failing) {
      return failure();
    }
    partner.accepted.push(step);
    return 200;
  });
  return partner;
}

/** Writes the key `id`, and calls the partner. The request may wait for the partner, so it is not awaited. */
async function begin(id, { url }) {
  await eventually(() => cluster.althing("resource", "add", id, url));
  const operations = [{ keyspace: "default", put: id, value: "placed" }, { resource: id, payload: {} }];
  post("/althing/v1/transactions", { id, operations, timeout_ms: 120_000 }).catch(() => {});
  await workRow(page, `tx/${id}`).waitFor();
}

test("an undecided transaction is rolled back, and a late vote does not commit it", async (t) => {
  const vote = Promise.withResolvers();
  const partner = await partnerFor(t, "/prepare", () => vote.promise);
  await begin("undecided", partner);
  await act(page, "tx/undecided", "Roll back", "It is rolling back.");
  vote.resolve(200);
  await ended("tx/undecided");
  assert.deepEqual([partner.accepted.includes("/commit"), await isStored("undecided")], [false, false]);
});

test("a decided transaction cannot be rolled back, and ends once its participant is mended", async (t) => {
  const partner = await partnerFor(t, "/commit");
  await begin("decided", partner);
  await workRow(page, "tx/decided").getByRole("button", { name: "Retry" }).waitFor();
  assert.equal(await workRow(page, "tx/decided").getByRole("button", { name: "Roll back" }).count(), 0);
  await act(page, "tx/decided", "Retry", "Retried.");
  partner.mend();
  await ended("tx/decided");
  assert.deepEqual([partner.accepted.includes("/commit"), await isStored("decided")], [true, true]);
});

test("after a restore, work in doubt calls nobody until it is decided", async (t) => {
  const partners = await Promise.all(["/commit", "/do", "/do", "/do"].map((failing) => partnerFor(t, failing)));
  const [payments, forward, backward, forgotten] = partners;
  const accepted = () => partners.map((partner) => partner.accepted);
  await begin("restored", payments);
  await workRow(page, "tx/restored").getByRole("button", { name: "Retry" }).waitFor();
  for (const [gid, { url }] of Object.entries({ forward, backward, forgotten })) {
    const saga = { gid, trans_type: "saga", payloads: [""], steps: [{ action: `${url}/do`, compensate: `${url}/undo` }] };
    assert.ok((await post("/api/dtmsvr/submit", saga)).ok);
  }
  const backup = path.join(cluster.directory, "backup");
  await cluster.althing("snapshot", "save", backup);
  await cluster.althing("snapshot", "restore", backup, "--keyspace", "system", "--replace");
  for (const name of ["tx/restored", "dtm/forward", "dtm/backward", "dtm/forgotten"]) {
    await see(workRow(page, name), "In doubt");
  }
  partners.forEach((partner) => partner.mend());
  await checkLooks(page, "in-doubt");
  assert.deepEqual(accepted(), [["/prepare"], [], [], []]);

  await act(page, "dtm/forward", "Commit", "It is going forward.");
  await act(page, "dtm/backward", "Roll back", "It is rolling back.");
  await act(page, "dtm/forgotten", "Forget", "It is forgotten.");
  await act(page, "tx/restored", "Resume", "Resumed.");
  await see(page, "No work is open");
  assert.deepEqual(accepted(), [["/prepare", "/commit"], ["/do"], ["/undo"], []]);
});
