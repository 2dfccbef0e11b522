// Every choice that the start page offers gives a run, and a reload gives the same run or says why it cannot.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, hashes, loaded, rerun, startLab, useLab } from "./support.js";
import { GUIDES } from "./walk.js";

const lab = useLab();

const protocolsOf = (page) => page.locator(".pane h2").allTextContents();
const problems = (page) => page.getByRole("alert").allTextContents();
const choose = (page, label, option) => rerun(page, () => page.getByLabel(label, { exact: true }).selectOption(option));

async function assertSurvivesReload(page, protocols) {
  assert.deepEqual(await problems(page), []);
  assert.deepEqual(await protocolsOf(page), protocols);
  const before = await hashes(page);
  await page.reload();
  await loaded(page);
  assert.deepEqual(await hashes(page), before);
}

async function goHome(page) {
  await page.goto(new URL("/", page.url()).href);
  await loaded(page);
}

test("every protocol can be chosen on the start page", async (t) => {
  const page = await lab.open(t, "/");
  const [first, ...others] = await page.getByLabel("Protocol", { exact: true }).locator("option").allTextContents();
  assert.ok(others.includes("tx-recovery") && !others.includes("queue"));
  await assertSurvivesReload(page, [first]);
  for (const protocol of others) {
    await t.test(protocol, async () => {
      await goHome(page);
      await choose(page, "Protocol", protocol);
      await assertSurvivesReload(page, [protocol]);
      assert.deepEqual(await page.locator(".schedule .warning").allTextContents(), []);
      const [events] = /^[\d,]+(?= events)|$/.exec(await page.locator(".pane header .muted").textContent());
      assert.ok(protocol === "eventual" || Number(events.replaceAll(",", "")) > 40, `only ${events} events`);
    });
  }
});

test("every guide can be chosen on the start page", async (t) => {
  const page = await lab.open(t, "/");
  for (const { title, flags, versus, steps } of GUIDES) {
    await t.test(title, async () => {
      await goHome(page);
      await page.getByRole("navigation", { name: "Guides" }).getByRole("button", { name: title, exact: true }).click();
      await page.getByRole("heading", { name: steps[0].title }).waitFor();
      await loaded(page);
      await assertSurvivesReload(page, versus && !steps[0].faults ? [flags.protocol, versus] : [flags.protocol]);
    });
  }
});

test("a protocol that lacks a guide's statements runs in its place, and beside it", async (t) => {
  for (const [guide, protocol] of [["write", "swim"], ["ring", "pbft"], ["balancing&step=4", "raft"], ["saga", "locks"], ["duel", "2pc"]]) {
    const page = await lab.open(t, `#guide=${guide}`);
    await page.getByLabel("Compare with").selectOption(protocol);
    await page.locator(".is-double, [role=alert]").waitFor();
    await choose(page, "Protocol", protocol);
    assert.deepEqual([await problems(page), await protocolsOf(page)], [[], [protocol, protocol]]);
    await page.close();
  }
});

test("the start page shows the server's trace, and a reload does not pass it off for another file", async (t) => {
  const { file, text } = await lab.runCommand("althing sim --protocol queue --seed 1 --nodes 3 --trace run.jsonl");
  const server = await startLab({ file });
  t.after(server.stop);
  const page = await lab.open(t, server.url);
  assert.equal(await page.locator(".settings").textContent(), `Trace file ${file}`);
  await assertSurvivesReload(page, ["queue"]);
  assert.equal(await page.getByRole("group", { name: "Lock" }).count(), 0, "its queue is no lock's");
  assert.equal(await button(page, "Copy link").count(), 0);

  await page.locator("input[type=file]").setInputFiles({ name: "other.jsonl", mimeType: "text/plain", buffer: Buffer.from(text) });
  await page.waitForURL(/opened=other/);
  await page.reload();
  await loaded(page);
  assert.deepEqual(await protocolsOf(page), []);
  assert.match((await problems(page)).join(), /does not contain the trace other\.jsonl: open the file again/);
});

test("the run appears by itself once the server is back", async (t) => {
  const server = await startLab();
  const page = await lab.open(t, server.url).finally(server.stop);
  await page.getByLabel("Protocol", { exact: true }).selectOption("zab");
  await page.getByText("server does not answer").waitFor();
  t.after((await startLab({ port: new URL(server.url).port })).stop);
  await page.getByRole("heading", { name: "zab" }).waitFor();
  assert.deepEqual(await problems(page), []);
});
