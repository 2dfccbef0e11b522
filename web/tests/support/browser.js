// Starts Debian's Chromium and opens pages that record what went wrong in them.

import { mkdir } from "node:fs/promises";
import path from "node:path";
import { chromium } from "playwright-core";

/** Generous, because tests wait for conditions and must pass on a loaded machine. */
export const DEADLINE_MS = 60_000;

export const WIDE = { width: 1360, height: 860 };
export const LAPTOP = { width: 1366, height: 800 };
export const NARROW = { width: 390, height: 800 };

/** A name for loopback. Browsers send it the headers that they would send to another machine. */
export const PROXY_HOST = "ops.test";

/** The binary under test. */
export const ALTHING = process.env.ALTHING ?? path.join(import.meta.dirname, "../../../target/debug/althing");

export function launchBrowser() {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--disable-background-networking", "--disable-component-update", "--disable-gpu", "--no-proxy-server", `--host-resolver-rules=MAP ${PROXY_HOST} 127.0.0.1`],
  });
}

/**
 * Opens a page in a fresh profile. `problems` collects uncaught exceptions, violations of the content security policy, dialogs,
 * and requests to anything but loopback, which are also blocked. A test ends by asserting that it is empty.
 */
export async function openPage(browser, options = {}) {
  const context = await browser.newContext({ viewport: WIDE, colorScheme: "light", ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const problems = [];
  page.on("pageerror", (error) => problems.push(`exception: ${error.stack ?? error.message}`));
  page.on("console", (message) => {
    if (/Content.Security.Policy|Trusted ?(Type|HTML|Script)/i.test(message.text())) {
      problems.push(`policy: ${message.text()}`);
    }
  });
  page.on("dialog", (dialog) => {
    problems.push(`dialog: ${dialog.message()}`);
    return dialog.dismiss();
  });
  await context.route(
    (url) => !["127.0.0.1", "localhost", PROXY_HOST].includes(url.hostname),
    (route) => {
      problems.push(`request to elsewhere: ${route.request().url()}`);
      return route.abort();
    },
  );
  return { page, problems };
}

/** With FRESH_BUNDLE set, the page gets the checkout's bundle instead of the binary's, which saves a build. `assets` is below `crates`. */
export async function useFreshBundle(page, assets) {
  if (process.env.FRESH_BUNDLE) {
    const directory = path.join(import.meta.dirname, "../../../crates", assets);
    await page.route(/\/app\.min\./, (route) => route.fulfill({ path: path.join(directory, path.basename(route.request().url())) }));
  }
}

/** The bidirectional controls in what a person can read on the page: its text, and the tooltips and labels. */
export function bidirectionalControls(page) {
  return page.evaluate(() => {
    const labels = [...document.querySelectorAll("*")].flatMap((element) => ["title", "aria-label"].map((name) => element.getAttribute(name)));
    return [document.body.textContent, ...labels].join().match(/\p{Bidi_Control}/gu) ?? [];
  });
}

/** Saves NAME.png in the directory that SCREENSHOTS names, if it is set. */
export async function screenshot(page, name, options = {}) {
  const directory = process.env.SCREENSHOTS;
  if (directory) {
    await mkdir(directory, { recursive: true });
    await page.screenshot({ path: path.join(directory, `${name}.png`), ...options });
  }
}
