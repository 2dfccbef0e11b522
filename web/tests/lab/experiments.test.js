// What a reader sees who leaves a guide's path, and tries something by hand.

import assert from "node:assert/strict";
import { test } from "node:test";
import { NARROW } from "../support/browser.js";
import { button, clickNode, clock, nodes, rerun, seek, useLab } from "./support.js";

const lab = useLab();

const RAFT = "#protocol=raft&seed=1&nodes=3&baseline&scripted&faults=net+delay=20ms";

async function pressFor(page, node, label) {
  await clickNode(page, node);
  await rerun(page, () => button(page, label).click());
}

test("participants block when the textbook's coordinator is crashed by hand, until it is restarted", async (t) => {
  const page = await lab.open(t, "#protocol=2pc-classic&seed=1&nodes=4&scripted&faults=net+delay=20ms;at+300ms+for+0s+write+n1&t=0.349");
  await pressFor(page, "n1", "Crash");
  assert.match(await page.locator(".verdict").textContent(), /^Termination violated/);
  await seek(page, 2);
  assert.deepEqual(Object.values(await nodes(page)), ["down", ...Array(3).fill("participant, T0 blocked")]);
  await pressFor(page, "n1", "Restart");
  assert.equal(await page.locator(".verdict").textContent(), "All invariants hold");
});

test("a vote that is refused beside a working leader says so", async (t) => {
  const page = await lab.open(t, `${RAFT};at+3s+for+0s+timeout+n2&t=3.03`);
  const notes = (await page.locator(".narration li span").allTextContents()).filter((note) => note.includes("Vote")).sort();
  assert.equal(notes[0], "n1 sends Vote (pre): no to n2, because n1 is the leader");
  assert.match(notes[1], /^n3 sends Vote \(pre\): no to n2, because n3 heard from the leader n1 only \d+ ms ago$/);
});

test("a message shows its entries as commands", async (t) => {
  const page = await lab.open(t, "#guide=write&step=2");
  await page.locator(".message.layer-request circle:not(.target)").first().click();
  assert.match(await page.locator(".inspector .content").textContent(), /payload: ‹put cart=eggs› /);
});

test("a backend is slowed down and given a weight, and the figures fit a phone", async (t) => {
  const page = await lab.open(t, "#guide=balancing", { viewport: NARROW });
  assert.ok(await page.locator(".policies").evaluate(({ scrollWidth, clientWidth }) => scrollWidth <= clientWidth));
  const figure = async (policy, column) => parseInt(await page.getByRole("row", { name: new RegExp(`^${policy} `) }).locator("td").nth(column).textContent());
  const N3 = 3;
  await pressFor(page, "n3", "Slow down");
  await seek(page, 5.2);
  await pressFor(page, "n3", "Weight 3");
  await seek(page, 9.6);
  assert.equal(await figure("weighted", N3), 30);
  assert.ok((await figure("p2c", N3)) < 15);
});

test("a node that was chosen in one guide is not chosen in the next", async (t) => {
  const page = await lab.open(t, "#guide=write");
  await clickNode(page, "n2");
  await rerun(page, () => button(page, "Raft election").click());
  assert.equal(await page.locator(".node[aria-pressed=true]").count(), 0);
});

test("the keys control the player after a click, and a button after Tab", async (t) => {
  const page = await lab.open(t, "#guide=election", { reducedMotion: "reduce" });
  for (const click of [() => button(page, "Next").click(), () => clickNode(page, "n2")]) {
    await click();
    await page.keyboard.press("Space");
    await button(page, "Pause").click();
    await page.getByText("2/6", { exact: true }).waitFor();
  }
  await page.getByRole("slider", { name: "Time" }).click();
  await page.keyboard.press("Home");
  await page.keyboard.press("Shift+ArrowRight");
  await page.getByText("n1 has no leader and asks for support").first().waitFor();

  const before = await clock(page);
  await page.keyboard.press("Shift+Tab");
  await page.keyboard.press("Space");
  await page.waitForFunction((before) => parseFloat(document.querySelector(".clock").textContent) * 1e9 > before, before);
  await button(page, "Play").waitFor();
});

test("an error in a typed schedule counts comments and empty lines", async (t) => {
  const page = await lab.open(t, RAFT);
  const typed = "# a comment\n\nat noon";
  await button(page, "Edit as text").click();
  await page.getByLabel("Fault schedule").fill(typed);
  await button(page, "Run").click();
  assert.match(await page.getByRole("alert").textContent(), /line 3/);
  await button(page, "Edit as text").click();
  assert.equal(await page.getByLabel("Fault schedule").inputValue(), typed);
});

test("the hint on the double spend is true", async (t) => {
  const page = await lab.open(t, "#guide=double-spend&step=6");
  assert.match(await page.locator(".guide p").textContent(), /undo six confirmations too\. With a share of 0\.2, it gives up/);
  for (const [label, value, ending] of [["Confirmations", "6", "payment-reversed"], ["Attacker's share", "0.2", "gave-up"]]) {
    await rerun(page, () => page.getByLabel(label).fill(value).then(() => page.keyboard.press("Enter")));
    assert.equal((await lab.events(page)).findLast(({ k }) => k === "x.attack").y, ending);
  }
});
