// Starts `althing lab` and a browser for one file of tests, and reads the page as a user would.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { after, before } from "node:test";
import { ALTHING, launchBrowser, openPage, useFreshBundle } from "../support/browser.js";

/** Resolves once the server has printed its address. */
export async function startLab({ file, port = "0" } = {}) {
  const child = spawn(ALTHING, ["lab", "--port", port, ...(file ? [file] : [])], { stdio: ["ignore", "pipe", "inherit"] });
  for await (const line of createInterface(child.stdout)) {
    child.stdout.resume();
    const stop = () => Promise.all([once(child, "exit"), child.kill()]);
    return { url: /http:\S+/.exec(line)[0], stop };
  }
  throw new Error("althing lab ended without an address");
}

/** Call it at the top of a test file. */
export function useLab() {
  let server, browser, directory;
  before(async () => {
    [server, browser, directory] = await Promise.all([startLab(), launchBrowser(), mkdtemp(path.join(tmpdir(), "lab-"))]);
  });
  after(() => Promise.all([server?.stop(), browser?.close(), rm(directory, { recursive: true })]));

  return {
    /** Opens an address in a new profile, and fails the test at its end if the page had a problem. */
    async open(test, address, options) {
      const { page, problems } = await openPage(browser, options);
      test.after(async () => {
        await page.context().close();
        assert.deepEqual(problems, []);
      });
      await useFreshBundle(page, "cli/lab/assets");
      await recordDrawnText(page);
      await page.goto(new URL(address, server.url).href);
      await loaded(page);
      return page;
    },

    /** Runs a command as the page shows it, and returns the trace that it writes. */
    async runCommand(command) {
      const file = path.join(directory, "run.jsonl");
      await rm(file, { force: true });
      const script = `althing() { "$ALTHING" "$@"; }\n${command}\n`;
      const options = { cwd: directory, env: { ...process.env, ALTHING: path.resolve(ALTHING) } };
      // The exit code is 1 after a violation.
      await new Promise((resolve) => execFile("sh", ["-c", script], options, resolve));
      return { file, text: await readFile(file, "utf8") };
    },

    /** The events of one of the page's runs. */
    async events(page, pane = 0) {
      const { text } = await this.runCommand(await page.locator(".command pre").nth(pane).textContent());
      return text.trim().split("\n").slice(1).map((line) => JSON.parse(line));
    },
  };
}

export function loaded(page) {
  return page.locator('main[aria-busy="false"], main.dead-end').waitFor();
}

export function button(page, name) {
  return page.getByRole("button", { name, exact: true });
}

/** Does something that changes the run, and waits for the new one. */
export async function rerun(page, action) {
  const before = await page.locator(".command pre").first().textContent();
  await action();
  await page.waitForFunction((before) => document.querySelector(".command pre")?.textContent !== before, before);
  await loaded(page);
}

export async function clickNode(page, name) {
  await page.locator(`.node[aria-label^="${name},"] .name, .node[aria-label="${name}"] .name`).first().click();
}

/** Reloads the page at another moment of its run. */
export async function seek(page, seconds) {
  const address = new URL(page.url());
  address.hash = address.hash.replace(/&t=[^&]*/, `&t=${seconds}`);
  await page.goto("about:blank");
  await page.goto(address.href);
  await loaded(page);
}

export function hashes(page) {
  return page.locator(".hash").allTextContents();
}

/** What each node of a pane is said to be, such as `{ n1: "leader · term 1, applied 7" }`. */
export async function nodes(page, pane = 0) {
  const labels = await page.locator(".pane").nth(pane).locator(".node").evaluateAll((all) => all.map((node) => node.getAttribute("aria-label")));
  return Object.fromEntries(labels.map((label) => [label.split(", ")[0], label.split(", ").slice(1).join(", ")]));
}

/** Each node's row of a pane, such as `{ n1: { timers: "election in 1 s", "slot 2": "an empty entry, term 1, pending" } }`. */
export function table(page, pane = 0) {
  return page.locator(".pane").nth(pane).locator("[data-node]").evaluateAll((rows) => {
    const cells = (row) => Object.fromEntries([...row.querySelectorAll(".cell")].map((cell) => cell.title.split(": ")));
    return Object.fromEntries(rows.map((row) => [row.dataset.node, { timers: row.querySelector(".timers").title, ...cells(row) }]));
  });
}

/** What a pane shows above its ring: its requests with their answers, or its lock's queue and the guarded key. */
export function chips(page, pane = 0) {
  return page.locator(".pane").nth(pane).locator(":is(.requests, .lock) .chip").allTextContents();
}

/** From now on, `drawnText` knows what the page's diagrams say. Call it before the page loads. */
function recordDrawnText(page) {
  return page.addInitScript(() => {
    const { fillText, setTransform } = CanvasRenderingContext2D.prototype;
    // Each frame begins by setting its transform.
    CanvasRenderingContext2D.prototype.setTransform = function (...matrix) {
      this.canvas.drawnText = [];
      setTransform.apply(this, matrix);
    };
    CanvasRenderingContext2D.prototype.fillText = function (text, ...position) {
      this.canvas.drawnText.push(text);
      fillText.call(this, text, ...position);
    };
  });
}

/** The names and captions in a pane's diagram. */
export function drawnText(page, pane = 0) {
  return page.locator("canvas").nth(pane).evaluate((canvas) => canvas.drawnText);
}

/** The time on the page's clock, in nanoseconds. */
export async function clock(page) {
  return Math.round(parseFloat(await page.locator(".clock").textContent()) * 1e9);
}
