// Walks through a guide, and gives each step's check the page and the trace of the command that the page shows.

import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { build } from "esbuild";
import { LAPTOP, screenshot } from "../support/browser.js";
import { button, chips, clock, drawnText, loaded, nodes, table, useLab } from "./support.js";

export const SECOND = 1e9;

export const { GUIDES } = await importTypeScript("../../lab/guides/index.ts");

/** What Raft calls its roles and messages, and the other protocols do not. */
const RAFT_WORDS = /candidate|Append/;
const OTHER_PROTOCOLS = ["multipaxos", "zab", "vsr", "pbft"];

async function importTypeScript(file) {
  const { outputFiles } = await build({ entryPoints: [path.join(import.meta.dirname, file)], bundle: true, format: "esm", write: false });
  return import(`data:text/javascript,${encodeURIComponent(outputFiles[0].text)}`);
}

/** The events of a run up to some moment. */
class Past {
  constructor(events, now) {
    this.events = events.filter((event) => event.t <= now);
  }

  since(seconds) {
    return new Past(this.events.filter((event) => event.t >= seconds * SECOND), Infinity);
  }

  /** The events with these fields. `y` and `text`, which is a message's content, may be patterns. */
  all(fields) {
    const matches = (event, [key, wanted]) => {
      const value = key === "text" ? event.b?.text : event[key];
      return wanted instanceof RegExp ? wanted.test(value ?? "") : value === wanted;
    };
    return this.events.filter((event) => Object.entries(fields).every((field) => matches(event, field)));
  }

  has(fields) {
    return this.all(fields).length > 0;
  }

  /** The distinct values of a key among these events, sorted and joined. */
  list(key, fields) {
    return [...new Set(this.all(fields).map((event) => event[key]))].sort().join();
  }
}

/** Call it at the top of a test file. Returns a function that tests a guide, with one check for each of its steps. */
export function useGuides() {
  const lab = useLab();
  return (name, checks) => guide(lab, name, checks);
}

function guide(lab, name, checks) {
  test(`the guide "${name}" shows what it says`, async (t) => {
    const page = await lab.open(t, `#guide=${name}`, { reducedMotion: "reduce", viewport: LAPTOP });
    const { steps, flags } = GUIDES.find((guide) => guide.name === name);
    assert.equal(checks.length, steps.length);
    let events, otherEvents;
    for (const [index, check] of checks.entries()) {
      if (index > 0) {
        await button(page, "Next").click();
      }
      await page.getByText(`${index + 1}/${checks.length}`, { exact: true }).waitFor();
      await loaded(page);
      const isDouble = (await page.locator(".pane").count()) === 2;
      if (index === 0 || steps[index].faults !== steps[index - 1].faults) {
        events = await lab.events(page);
        otherEvents = isDouble ? await lab.events(page, 1) : [];
      }
      await screenshot(page, `lab-${name}-${index + 1}`);
      const now = await clock(page);
      const shown = {
        ring: await nodes(page),
        drawn: await drawnText(page),
        colours: await colours(page),
        trees: await trees(page),
        rows: await table(page),
        past: new Past(events, now),
        whole: new Past(events, Infinity),
        otherRing: isDouble ? await nodes(page, 1) : {},
        otherPast: new Past(otherEvents, now),
        otherDrawn: isDouble ? await drawnText(page, 1) : [],
        otherRows: isDouble ? await table(page, 1) : {},
        chips: await chips(page),
        otherChips: isDouble ? await chips(page, 1) : [],
        siblings: await page.locator(".siblings .chip").allTextContents(),
        notes: await page.locator(".narration li span").allTextContents(),
        policies: await policies(page),
        hashRing: (await page.locator(".hash-ring text").allTextContents()).join(),
        verdicts: await page.locator(".verdict").allTextContents(),
      };
      await t.test(`step ${index + 1}`, async () => {
        await assertInSight(page);
        await assertHighlighted(page, steps[index]);
        if (OTHER_PROTOCOLS.includes(flags.protocol)) {
          assert.doesNotMatch([await page.locator(".stage, .narration").allTextContents(), shown.drawn].join(), RAFT_WORDS);
        }
        check(shown);
      });
    }
  });
}

/** The text and all pictures are on the first screen, clear of the playback controls, and no highlighted cell is cut short. */
async function assertInSight(page) {
  const faults = await page.evaluate(() => {
    const limit = document.querySelector(".transport").getBoundingClientRect().top;
    const hidden = [...document.querySelectorAll(".guide, .pane")].filter((part) => part.getBoundingClientRect().bottom + scrollY > limit);
    const clipped = [...document.querySelectorAll(".cell[data-focus]")].filter((cell) => cell.scrollWidth > cell.clientWidth);
    return [...hidden, ...clipped].map((element) => element.ariaLabel ?? element.title);
  });
  assert.deepEqual(faults, []);
}

/** The step points at something, and all that it points at is highlighted in its pane. */
async function assertHighlighted(page, { focus, versusFocus = {} }) {
  const named = [focus, versusFocus].map((entries) => Object.values(entries).flat().sort());
  const highlighted = await page.locator(".pane").evaluateAll((panes) =>
    panes.map((pane) => {
      const arrows = pane.querySelector("canvas").ariaLabel.split("Highlighted: ")[1]?.split(", ") ?? [];
      return [...new Set([...arrows, ...[...pane.querySelectorAll("[data-focus]")].map(({ dataset }) => dataset.focus)])].sort();
    }),
  );
  assert.notDeepEqual(named.flat(), []);
  assert.deepEqual([highlighted[0], highlighted[1] ?? []], named);
}

/** The colour of the border of the last cell or request with each text. */
function colours(page) {
  return page.locator(".cell, .chip").evaluateAll((all) => Object.fromEntries(all.map((it) => [it.textContent, getComputedStyle(it).borderColor])));
}

/** Each node's Merkle tree, such as `{ n1: { root: "8c93", "leaf of cart": "bdc3" } }`. A hash that is red ends in `!`. */
function trees(page) {
  return page.locator(".merkle-trees [role=group]").evaluateAll((all) => {
    const entry = (range) => (range.ariaLabel + (range.closest(".tone-bad") ? "!" : "")).split(": ");
    return Object.fromEntries(all.map((tree) => [tree.ariaLabel, Object.fromEntries([...tree.querySelectorAll(".range")].map(entry))]));
  });
}

/** For each node, whether its log has this command, and whether it knows it to be committed. */
export function statesOf(rows, command) {
  return Object.values(rows).map((row) => Object.values(row).find((cell) => cell.includes(command))?.split(", ")[2] ?? "missing").join();
}

export function column(rows, heading) {
  return Object.values(rows).map((row) => row[heading]);
}

export function assertDrawn(drawn, names) {
  names.split(" ").forEach((name) => assert.ok(drawn.includes(name), `${name} is not among ${drawn}`));
}

export function assertNodes(ring, names, pattern) {
  names.split(" ").forEach((name) => assert.match(ring[name], pattern, name));
}

/** The balancer's table, such as `{ ring: { Moved: 14, n2: 17, "Mean time": 93 } }`. */
function policies(page) {
  return page.locator(".policies tr").evaluateAll((rows) => {
    const [headings, ...body] = rows.map((row) => [...row.children].map((cell) => cell.textContent));
    const figures = (cells) => Object.fromEntries(cells.map((text, column) => [headings[column], parseInt(text)]).slice(2));
    return Object.fromEntries(body.map((cells) => [cells[0], figures(cells)]));
  });
}
