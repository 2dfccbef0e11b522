// Steps that the dashboard's tests share.

import assert from "node:assert/strict";
import { NARROW, openPage, screenshot, useFreshBundle, WIDE } from "../support/browser.js";
import { eventually } from "./cluster.js";

export const PAGES = ["Cluster", "Operations", "Shards", "Keys", "Open work", "Locks", "Transactions", "Sagas", "Subscriptions", "Services", "Traces", "Anomalies"];

export async function openDashboard(browser, url, options) {
  const opened = await openPage(browser, options);
  await useFreshBundle(opened.page, "frontends/dashboard/assets");
  await opened.page.goto(`${url}/ui/`);
  return opened;
}

export async function logIn(page, name, password) {
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

export async function goTo(page, title) {
  const menu = page.getByRole("navigation", { name: "Pages" });
  const [link, unused] = [menu.getByRole("link", { name: title }), menu.getByRole("button", { name: "Not in use" })];
  await link.or(unused).first().waitFor();
  if ((await link.count()) === 0) {
    // The button goes by itself if a service comes into use meanwhile.
    await unused.evaluateAll(([button]) => button?.click());
  }
  await link.click();
  await page.getByRole("heading", { name: title, level: 1 }).waitFor();
}

/** Waits until exactly this text is on the page, or in a part of it. */
export function see(scope, text) {
  return scope.getByText(text, { exact: true }).first().waitFor();
}

export function memberCard(page, name) {
  return page.getByRole("list", { name: "Members" }).getByRole("listitem", { name });
}

export function keyList(page) {
  return page.getByRole("list", { name: "Keys" });
}

export async function search(page, label, text) {
  await page.getByRole("textbox", { name: label }).fill(text);
  await page.keyboard.press("Enter");
}

/** Checks that the current view has both themes, and fits a wide and a narrow screen. */
export async function checkLooks(page, name) {
  const backgrounds = new Set();
  for (const [width, viewport] of [["narrow", NARROW], ["wide", WIDE]]) {
    await page.setViewportSize(viewport);
    await eventually(() => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    for (const colorScheme of ["dark", "light"]) {
      await page.emulateMedia({ colorScheme });
      backgrounds.add(await page.evaluate(() => getComputedStyle(document.body).backgroundColor));
      await screenshot(page, `${name}-${width}-${colorScheme}`, { fullPage: true });
    }
  }
  assert.equal(backgrounds.size, 2);
}

/** Presses a button of open work, confirms, and waits for the dialog's report. */
export async function act(page, name, button, report) {
  const dialog = page.getByRole("dialog");
  await workRow(page, name).getByRole("button", { name: button }).click();
  await dialog.getByRole("button", { name: button }).click();
  await dialog.getByText(report).waitFor();
  await dialog.getByRole("button", { name: "Close" }).click();
}

export function workRow(page, name) {
  return page.locator(`.work li[aria-label^="${name}"]`);
}
