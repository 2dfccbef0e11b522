// Walks through a guide, and gives each step's check the page and the trace of the command that the page shows.

import assert from "node:assert/strict";
import { test } from "node:test";
import { screenshot } from "../support/browser.js";
import { button, chips, clock, nodes, table, useLab } from "./support.js";

export const SECOND = 1e9;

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
    const page = await lab.open(t, `#guide=${name}`, { reducedMotion: "reduce" });
    const isDouble = (await page.locator(".pane").count()) === 2;
    const events = await lab.events(page);
    const otherEvents = isDouble ? await lab.events(page, 1) : [];
    for (const [index, check] of checks.entries()) {
      if (index > 0) {
        await button(page, "Next").click();
      }
      await page.getByText(`${index + 1}/${checks.length}`, { exact: true }).waitFor();
      await screenshot(page, `lab-${name}-${index + 1}`);
      const now = await clock(page);
      check({
        ring: await nodes(page),
        rows: await table(page),
        past: new Past(events, now),
        whole: new Past(events, Infinity),
        otherRing: isDouble ? await nodes(page, 1) : {},
        otherPast: new Past(otherEvents, now),
        otherRows: isDouble ? await table(page, 1) : {},
        chips: await chips(page),
        otherChips: isDouble ? await chips(page, 1) : [],
        policies: await policies(page),
        hashRing: (await page.locator(".hash-ring text").allTextContents()).join(),
        verdicts: await page.locator(".verdict").allTextContents(),
      });
    }
  });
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
