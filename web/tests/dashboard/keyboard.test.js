// The dashboard without a mouse.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launchBrowser } from "../support/browser.js";
import { startCluster } from "./cluster.js";
import { keyList, openDashboard, PAGES, see } from "./page.js";

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster();
  await cluster.althing("put", "demo/greeting", "Welcome to the shop");
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

test("the keyboard alone reaches every page, a key and the other theme", async () => {
  const tabTo = async (target, key = "Tab") => {
    await target.waitFor();
    for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses += 1) {
      assert.ok(presses < 40, `Tab never reaches ${target}`);
      await page.keyboard.press(key);
    }
    await page.keyboard.press("Enter");
  };
  await tabTo(page.getByRole("button", { name: "Not in use" }));
  await page.getByRole("button", { name: "Use the dark theme" }).focus();
  for (const title of [...PAGES.slice(1), "Cluster", "Keys"]) {
    await tabTo(page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name: title }), "Shift+Tab");
    await page.locator("h1:focus", { hasText: title }).waitFor();
  }
  await tabTo(keyList(page).getByRole("link", { name: "demo/" }));
  await tabTo(keyList(page).getByRole("link", { name: "greeting" }));
  await see(page.getByLabel("Value"), "Welcome to the shop");

  await tabTo(page.getByRole("button", { name: "Use the dark theme" }), "Shift+Tab");
  await page.reload();
  await page.getByRole("button", { name: "Use the light theme" }).waitFor();
  await see(page.getByLabel("Value"), "Welcome to the shop");
  assert.deepEqual(problems, []);
});
