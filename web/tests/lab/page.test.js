import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { bidirectionalControls, NARROW, screenshot } from "../support/browser.js";
import { button, chips, clickNode, clock, drawnText, hashes, nodes, rerun, seek, startLab, table, useLab } from "./support.js";

const lab = useLab();

const NET = "faults=net+delay=15ms..25ms";
const RAFT = `#protocol=raft&seed=1&nodes=3&baseline&clients=1&${NET}`;
const COMMIT = `#protocol=2pc&seed=1&nodes=4&${NET}`;
const SECOND = 1e9;

const sha256 = (text) => createHash("sha256").update(text).digest("hex");

/** All that the page shows of a moment, apart from the diagram's pixels. */
function shown(page) {
  return page.locator(".ring, .node-table, .clock, .narration, .inspector").evaluateAll((parts) =>
    parts.map((part) => ({
      text: part.textContent,
      messages: [...part.querySelectorAll(".message")].map((message) => message.getAttribute("transform")),
    })),
  );
}

const pixels = (page) => page.locator("canvas").evaluate((canvas) => canvas.toDataURL());

/** Presses a button that changes the faults, and pauses the playback that follows. */
async function intervene(page, action) {
  await rerun(page, action);
  await page.locator("canvas").first().hover();
  await page.getByRole("slider", { name: "Time" }).press("Home");
}

test("a link gives the same run twice, at the same event", async (t) => {
  const first = await lab.open(t, `${RAFT}&t=2.5`);
  await button(first, "Step forward").click();
  await first.waitForURL(/event=/);
  const second = await lab.open(t, first.url());
  assert.deepEqual(await hashes(second), await hashes(first));
  assert.deepEqual(await shown(second), await shown(first));
  assert.match(Object.values(await nodes(second)).join(), /leader · term 1/);

  await rerun(second, () => second.getByLabel("Seed", { exact: true }).fill("2").then(() => second.keyboard.press("Enter")));
  assert.notDeepEqual(await hashes(second), await hashes(first));
});

test("stepping back returns to the same state", async (t) => {
  const page = await lab.open(t, `${RAFT}&t=0&span=4`);
  await button(page, "Next highlight").click();
  const firstPixels = await pixels(page);
  const states = [];
  for (let step = 0; step < 25; step++) {
    states.push(await shown(page));
    await page.keyboard.press("ArrowRight");
  }
  assert.equal(new Set(states.map((state) => JSON.stringify(state))).size, states.length, "every step shows something else");
  assert.match(Object.values(await nodes(page)).join(), /leader/, "the steps pass an election");
  assert.notEqual(await pixels(page), firstPixels);
  for (const state of states.reverse()) {
    await page.keyboard.press("ArrowLeft");
    assert.deepEqual(await shown(page), state);
  }
  assert.ok((await pixels(page)) === firstPixels, "the diagram is the same again");
});

test("play moves the clock, and pause stops it", async (t) => {
  const page = await lab.open(t, `${COMMIT}&t=0`);
  await page.keyboard.press("Space");
  await page.locator(".ring .message").first().waitFor({ state: "attached" });
  await button(page, "Pause").click();
  await button(page, "Play").waitFor();
  const paused = await clock(page);
  await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
  assert.equal(await clock(page), paused);
  await page.waitForURL((url) => !url.hash.endsWith("t=0"));
});

test("a click on an event gives its content and its causes", async (t) => {
  const page = await lab.open(t, `${RAFT}&t=0`);
  await button(page, "Next highlight").click();
  const headline = page.locator(".inspector .headline");
  for (let step = 0; !/receives Vote/.test(await headline.textContent()); step++) {
    assert.ok(step < 50);
    await page.keyboard.press("ArrowRight");
  }
  assert.match(await page.locator(".inspector .content").textContent(), /granted: true/);
  const causes = page.getByRole("list", { name: "Causes" }).getByRole("button");
  assert.match((await causes.allTextContents()).join(), /sends Vote.*receives RequestVote.*sends RequestVote/);
  await causes.first().click();
  assert.match(await headline.textContent(), /sends Vote/);

  // A crash is drawn on the lane of its node, where the clock's line crosses it.
  const crashed = await lab.open(t, `${COMMIT};at+2s+for+1s+crash+n1&t=2&span=0.1`);
  const box = await crashed.locator("canvas").boundingBox();
  await crashed.mouse.click(box.x + 54 + (box.width - 54) * 0.72, box.y + 20 + (box.height - 46) / 8);
  assert.equal(await crashed.locator(".inspector .headline").textContent(), "n1 crashes");
});

test("in every protocol, the command repeats the run, and a crash at time T changes nothing before T", async (t) => {
  const page = await lab.open(t, `${RAFT.replace("nodes=3", "nodes=4")}&t=1.5`);
  const choice = page.getByLabel("Protocol", { exact: true });
  const protocols = await choice.locator("option").allTextContents();
  for (const required of ["raft", "multipaxos", "vsr", "zab", "pbft", "2pc", "3pc", "swim", "pow"]) {
    assert.ok(protocols.includes(required), required);
  }
  const traceOfCommand = async () => {
    const { text } = await lab.runCommand(await page.locator(".command pre").textContent());
    assert.deepEqual(await hashes(page), [sha256(text)]);
    return text.trim().split("\n").slice(1);
  };
  for (const protocol of protocols) {
    await t.test(protocol, async () => {
      if (protocol !== protocols[0]) {
        await rerun(page, () => choice.selectOption(protocol));
      }
      assert.equal(await page.locator(".pane h2").textContent(), protocol);
      await screenshot(page, `lab-${protocol}`);
      const tracesLogsAndTimers = !["pow", "balancer", "archive", "tx-recovery"].includes(protocol);
      // No saga is open at this moment, so its coordinator has no timer.
      assert.equal(await page.locator(".timer").count() > 0, tracesLogsAndTimers && protocol !== "saga", "timers are shown");
      assert.equal(await page.locator(".cell").count() > 0, tracesLogsAndTimers, "logs are shown");
      const time = await clock(page);
      const before = await traceOfCommand();
      await clickNode(page, "n2");
      await rerun(page, () => button(page, "Crash").click());
      await page.locator('.node[aria-label="n2, down"]').waitFor();
      const after = await traceOfCommand();

      const upTo = (lines) => lines.filter((line) => JSON.parse(line).t <= time);
      assert.ok(upTo(before).length > 4);
      assert.deepEqual(upTo(after), upTo(before));
      const crash = after.map((line) => JSON.parse(line)).find((event) => event.k === "crash");
      assert.deepEqual([crash.n, crash.t], ["2", time + 1e6]);

      await rerun(page, () => page.goBack());
      assert.equal(await clock(page), time, "the browser's Back undoes the fault");
    });
  }
});

test("a reader sends a write, drops one of its messages, reads, and forces a timeout", async (t) => {
  const page = await lab.open(t, "#protocol=raft&seed=1&nodes=3&baseline&scripted&faults=net+delay=20ms&t=3");
  const actAt = async (seconds, click, label) => {
    await seek(page, seconds);
    await click();
    await intervene(page, () => button(page, label).click());
  };
  await actAt(3, () => clickNode(page, "n1"), "Write");
  await actAt(3.011, () => page.locator(".message.layer-request circle:not(.target)").first().click(), "Drop message");
  await actAt(4, () => clickNode(page, "n3"), "Read");
  await actAt(5, () => clickNode(page, "n2"), "Time out");
  await seek(page, 5.002);
  assert.deepEqual(await chips(page), ["n1: put cart=milk → ok", "n3: get cart → milk"]);
  assert.match((await nodes(page)).n2, /^precandidate/);
  Object.values(await table(page)).forEach((row) => assert.ok(Object.values(row).includes("put cart=milk, term 1, committed")));

  const events = (await lab.events(page)).filter((event) => event.t > 2 * SECOND && event.t < 6 * SECOND);
  const lost = events.filter((event) => event.k === "drop").map(({ m }) => events.find((event) => event.k === "send" && event.m === m));
  assert.deepEqual(lost.map(({ n, b }) => [n, b.text.split(" ")[0]]), [["1", "(Append"]]);
});

test("a line drawn across the ring is a partition, until it is healed", async (t) => {
  const page = await lab.open(t, `${COMMIT}&t=1`);
  const [top, right] = await Promise.all([0, 1].map((index) => page.locator(".node .body").nth(index).boundingBox()));
  // Between n1 and n2 on one side, and n3 and n4 on the other.
  const [centreX, centreY] = [top.x + top.width / 2, right.y + right.height / 2];
  await intervene(page, async () => {
    await page.mouse.move(centreX - 110, centreY - 110);
    await page.mouse.down();
    await page.mouse.move(centreX + 110, centreY + 110, { steps: 3 });
    await page.mouse.up();
  });
  await seek(page, 2);
  assert.equal(await page.locator(".links.is-broken").getAttribute("data-count"), "4");
  await intervene(page, () => button(page, "Heal network").click());
  assert.match(await page.locator(".command pre").textContent(), /^at 1001ms for 1000ms cut n1,n2\|n3,n4$/m);

  const crossing = (await lab.events(page)).filter((event) => event.k === "deliver" && event.n <= "2" !== event.p <= "2");
  assert.ok(!crossing.some((event) => event.t > 1.001 * SECOND && event.t < 2.001 * SECOND));
  assert.ok(crossing.some((event) => event.t > 2.001 * SECOND && event.t < 4 * SECOND));
});

test("a crashed node is restarted from the keyboard", async (t) => {
  const page = await lab.open(t, `${COMMIT};at+1s+for+2s+crash+leader&t=1.5`);
  await page.getByRole("button", { name: "n1, down" }).press("Enter");
  await intervene(page, () => button(page, "Restart").press("Enter"));
  assert.equal((await lab.events(page)).find((event) => event.k === "restart").t, 1.501 * SECOND);
});

test("two protocols stand side by side under the faults that the first one's seed chose", async (t) => {
  const page = await lab.open(t, "#protocol=2pc&seed=3&versus=3pc");
  assert.deepEqual(await page.locator(".pane h2").allTextContents(), ["2pc", "3pc"]);
  const faults = async (pane) => (await lab.events(page, pane)).filter((event) => event.k === "net").map(({ t, y }) => [t, y]);
  const first = await faults(0);
  assert.ok(first.length > 2);
  assert.deepEqual(await faults(1), first);
  assert.deepEqual(Object.keys(await nodes(page, 1)), Object.keys(await nodes(page, 0)));
});

test("a trace file opens from the page and from the command line", async (t) => {
  const page = await lab.open(t, `${COMMIT};at+1s+for+1s+cut+n4&t=1.5`);
  const simulated = await shown(page);
  const { file, text } = await lab.runCommand(await page.locator(".command pre").textContent());

  const server = await startLab({ file });
  t.after(server.stop);
  const opened = await lab.open(t, `${server.url}#t=1.5`);
  assert.deepEqual(await shown(opened), simulated);
  assert.equal(await opened.locator(".links.is-broken").getAttribute("data-count"), "3");

  const windows = Buffer.from(`\uFEFF${text.replaceAll("\n", "\r\n")}`, "utf16le");
  await page.locator("input[type=file]").setInputFiles({ name: "saved.jsonl", mimeType: "text/plain", buffer: windows });
  await page.getByText("A trace file cannot take new faults").waitFor();
  assert.equal(await page.locator(".pane header").textContent(), (await opened.locator(".pane header").textContent()));
});

test("the text of a trace stays text, and a malformed one is explained", async (t) => {
  const page = await lab.open(t, COMMIT);
  const upload = (lines) => {
    const buffer = Buffer.from(lines.map((line) => JSON.stringify(line)).join("\n"));
    return page.locator("input[type=file]").setInputFiles({ name: "<i>.jsonl", mimeType: "text/plain", buffer });
  };
  const markup = "<script>alert(1)</script>";
  const header = { schema: "althing-trace/1", seed: "0x1", protocol: markup, nodes: ["1"], build: "0", options: {} };
  await upload([header, { i: 1, t: 5, n: "1", l: 1, c: 1, k: "role", y: markup, b: { [markup]: markup } }]);
  await page.getByRole("heading", { name: markup }).waitFor();
  await button(page, "Step forward").click();
  assert.equal(await page.locator(".inspector .content").textContent(), `${markup}: ${markup}`);

  await page.getByText("This trace has no logs or timers").waitFor();
  const log = { first: 1, last: 2, committed: 1, written: [[1, 1, markup], [2, "x"], null] };
  const observations = [["x.log", log], ["x.log", { last: "x", written: 3 }], ["x.timers", { [markup]: 5e6, other: [] }]];
  await upload([header, ...observations.map(([k, b], index) => ({ i: index + 1, t: 0, n: "1", l: 1, k, b }))]);
  await page.locator(".cell").waitFor();
  assert.deepEqual(await table(page), { n1: { timers: `${markup} in 5 ms`, "slot 1": `commands ${markup}, epoch 1, committed` } });

  await upload([header, { i: 1 }]);
  assert.match(await page.getByRole("alert").textContent(), /<i>\.jsonl: line 2 of the trace is malformed/);
});

test("bidirectional controls in a trace are spelled out, also in the diagram", async (t) => {
  const page = await lab.open(t, COMMIT);
  const [name, spelled] = ["a\u202eb", String.raw`a\u{202e}b`];
  const lines = [
    { schema: "althing-trace/1", seed: "0x1", protocol: name, nodes: ["1", "2"], build: "0", options: {} },
    { i: 1, t: 0, n: "1", l: 1, k: "x.timers", b: { [name]: 5e6 } },
    { i: 2, t: 0, n: "1", l: 2, k: "send", p: "2", m: 1, y: name },
    { i: 3, t: 1e6, n: "2", l: 3, k: "deliver", p: "1", m: 1 },
  ];
  const buffer = Buffer.from(lines.map((line) => JSON.stringify(line)).join("\n"));
  await page.locator("input[type=file]").setInputFiles({ name: `${name}.jsonl`, mimeType: "text/plain", buffer });
  await page.getByRole("heading", { name: spelled }).waitFor();
  await button(page, "Step forward").click();
  assert.ok((await drawnText(page)).includes(spelled));
  assert.deepEqual(await bidirectionalControls(page), []);
});

test("a write begins a transaction at the coordinator, and another node refuses it", async (t) => {
  const page = await lab.open(t, `${COMMIT.replace("&faults", "&scripted&faults")};at+1s+for+0s+write+n1;at+2s+for+0s+write+n2&t=3`);
  assert.deepEqual(await chips(page), ["n1: transaction T0 → committed"]);
  assert.match(await page.locator(".narration li").first().textContent(), /n2 answers the client: refused/);
});

test("only a read that misses an earlier write is stale", async (t) => {
  const requests = ["500ms read n3", "1s write n1", "1500ms write n3", "2s read n1", "2500ms read n3", "3s read n3 key=a"];
  const faults = ["at 800ms for 4s cut n1,n2|n3", "at 1200ms for 0s read n3", ...requests.map((request) => `at ${request.replace(" ", " for 0s ")}`)];
  const page = await lab.open(t, `#protocol=eventual&seed=106&nodes=3&scripted&faults=${faults.join(";")}&t=4`);
  const answers = (await page.locator(".narration li").allTextContents()).flatMap((note) => /reads (.*)/.exec(note)?.[1] ?? []);
  assert.deepEqual(answers.reverse(), ["nothing", "nothing (stale)", "milk (stale)", "eggs", "nothing"]);
});

test("a malformed or oversized address is explained", async (t) => {
  const page = await lab.open(t, COMMIT);
  const home = page.url().split("#")[0];
  for (const [address, explanation] of [
    ["protocol=4pc", /no protocol is called 4pc; there is: raft/],
    ["protocol=2pc&seed=many", /invalid value 'many' for '--seed/],
    ["protocol=2pc&colour=red", /unknown key colour/],
    ["protocol=swim&nodes=1000", /swim with 1 to 50 nodes/],
    ["protocol=swim&nodes=0", /swim with 1 to 50 nodes/],
    ["protocol=queue", /nothing to draw/],
    ["protocol=2pc&faults=at+noon", /schedule is malformed: line 1/],
    ["protocol=2pc&nodes=3&faults=at+1s+for+1s+crash+n9", /no fault in the schedule can happen\n.*there is no node n9/],
    ["protocol=2pc&versus=4pc", /4pc: no such protocol/],
    ["protocol=2pc&t=-1", /t in the address must be a number of seconds/],
    ["guide=cooking", /unknown guide; there are write, election/],
    ["file", /does not contain the trace/],
    [`faults=${"x".repeat(70_000)}`, /larger than the limit of 64 KiB/],
  ]) {
    await page.goto("about:blank");
    await page.goto(`${home}#${address}`);
    assert.match(await page.getByRole("alert").textContent(), explanation);
  }
});

test("the page fits a narrow screen, and follows the dark theme", async (t) => {
  const page = await lab.open(t, "#guide=blocking&step=5", { viewport: NARROW, colorScheme: "dark" });
  await screenshot(page, "lab-narrow");
  const { x, width } = await page.getByRole("navigation", { name: "Guides" }).locator("[aria-current=true]").boundingBox();
  assert.ok(x >= 0 && x + width <= NARROW.width, "the menu hides the current guide");
  const covered = await page.locator(".transport > *").evaluateAll((parts) => innerHeight - Math.min(...parts.map((part) => part.getBoundingClientRect().top)));
  assert.ok(covered > 0 && covered < NARROW.height / 12, `the player covers ${covered} px`);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  const red = () => page.locator("canvas").first().evaluate((canvas) => canvas.getContext("2d").getImageData(1, 1, 1, 1).data[0]);
  assert.ok((await red()) < 64);
  await button(page, "Switch between light and dark").click();
  await page.waitForFunction(() => document.querySelector("canvas").getContext("2d").getImageData(1, 1, 1, 1).data[0] > 200);
});
