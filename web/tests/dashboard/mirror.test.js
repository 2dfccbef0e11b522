// A mirror's card on the front page.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launchBrowser, screenshot } from "../support/browser.js";
import { startCluster } from "./cluster.js";
import { openDashboard, see } from "./page.js";

const FLAGS = ["--allow-outbound", "127.0.0.1"];

let browser, source, mirror;

before(async () => {
  source = await startCluster({ flags: FLAGS });
  mirror = await startCluster({ flags: FLAGS });
  browser = await launchBrowser();
});

after(() => Promise.all([browser?.close(), source?.stop(), mirror?.stop()]));

test("a mirror shows its source, its lag and its digests", async () => {
  await Promise.all([source, mirror].map((cluster) => cluster.althing("upgrade", "finalize")));
  await mirror.althing("mirror", "start", "--from", source.url);
  await mirror.althing("mirror", "status", "--compare");

  const { page, problems } = await openDashboard(browser, mirror.url);
  for (const text of [source.url, "Complete up to", "Lag", /shards? equal at/]) {
    await see(page, text);
  }
  await screenshot(page, "mirror", { fullPage: true });
  assert.deepEqual(problems, []);
});
