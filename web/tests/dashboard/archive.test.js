// The continuous archive's time line on the front page.

import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { launchBrowser, screenshot } from "../support/browser.js";
import { eventually, startCluster } from "./cluster.js";
import { openDashboard, see } from "./page.js";

const MARKUP = "<b>orders</b>";

let browser, cluster, destination;

const status = async () => (await fetch(`${cluster.url}/althing/v1/archive`)).json();

before(async () => {
  destination = await mkdtemp(path.join(tmpdir(), "althing-archive-"));
  cluster = await startCluster({ listen: ["redis"], flags: ["--backup-to", destination, "--backup-continuous", "--archive-interval", "1s"] });
  browser = await launchBrowser();
});

after(async () => {
  await Promise.all([browser?.close(), cluster?.stop()]);
  await rm(destination, { recursive: true, force: true });
});

test("a flush and a range's deletion are on the time line, with what restores them", async () => {
  await eventually(async () => (await status()).start_ms);
  await eventually(() => cluster.redis("MSET a 1 b 2"));
  await cluster.redis("FLUSHALL");
  await cluster.althing("put", `${MARKUP}1`, "x");
  await cluster.althing("put", `${MARKUP}2`, "x");
  await cluster.althing("del", "--prefix", MARKUP);
  const events = await eventually(async () => {
    const found = (await status()).events;
    return found.length === 2 && found;
  });

  const { page, problems } = await openDashboard(browser, cluster.url);
  await page.getByRole("img", { name: /with 0 gaps/ }).waitFor();
  for (const { id, action } of events) {
    await see(page, action);
    await see(page, `--before ${id}`);
  }
  await screenshot(page, "archive", { fullPage: true });
  assert.deepEqual(problems, []);
});
