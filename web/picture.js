// Renews the README's picture: the dashboard of `althing dev --demo`. `cargo xtask picture` runs this.
// The picture shows real latencies, so take it on an idle machine.

import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { startDemo } from "./tests/dashboard/cluster.js";
import { openDashboard, see } from "./tests/dashboard/page.js";
import { launchBrowser, WIDE } from "./tests/support/browser.js";

const FILE = path.join(import.meta.dirname, "../docs/images/dashboard.png");

/** Long enough for the charts to have a curve, and over before the demo's first outage. */
const TRAFFIC_MS = 45_000;

/** Down to the end of the first row of charts. */
const HEIGHT = 905;

const browser = await launchBrowser();
let demo;
try {
  demo = await startDemo();
  const { page } = await openDashboard(browser, demo.url, { viewport: { ...WIDE, height: HEIGHT } });
  // The small curves in the table begin when the page opens.
  await sleep(TRAFFIC_MS);
  await see(page, "All clear");
  await page.locator("canvas").first().waitFor();
  await page.screenshot({ path: FILE });
} finally {
  await Promise.all([browser.close(), demo?.stop("SIGTERM")]);
}
