// The guides to one write, to eventual keyspaces and to services: what each step says must be on the page, or in the trace.

import assert from "node:assert/strict";
import { assertDrawn, assertNodes, column, SECOND, statesOf, useGuides } from "./walk.js";

const guide = useGuides();

const HOLDS = ["All invariants hold"];

guide("write", [
  ({ ring, rows }) => {
    assertNodes(ring, "n1", /^leader/);
    assert.equal(statesOf(rows, "put cart=milk"), "committed,committed,committed");
  },
  ({ rows, past, chips }) => {
    assert.equal(statesOf(rows, "put cart=eggs"), "pending,missing,missing");
    assert.equal(past.since(3).list("p", { k: "send", n: "1", text: /^\(Append / }), "2,3");
    assert.equal(chips.at(-1), "n1: put cart=eggs → waiting");
  },
  ({ rows, past }) => {
    assert.equal(statesOf(rows, "put cart=eggs"), "pending,pending,pending");
    assert.equal(past.since(3).list("n", { k: "disk_done" }), "1,2,3");
    assert.equal(past.since(3).list("n", { k: "send", text: /^\(Appended / }), "2,3");
  },
  ({ rows, past, chips }) => {
    assert.equal(statesOf(rows, "put cart=eggs"), "committed,pending,pending");
    assert.equal(past.since(3).list("n", { k: "apply" }), "1");
    assert.equal(chips.at(-1), "n1: put cart=eggs → ok");
  },
  ({ rows, past }) => {
    assert.equal(statesOf(rows, "put cart=eggs"), "committed,committed,committed");
    assert.equal(past.since(3).list("n", { k: "apply" }), "1,2,3");
  },
  ({ verdicts }) => assert.deepEqual(verdicts, HOLDS),
]);

const STALE_READ = "n3: get cart → milk (stale)";

guide("cap", [
  ({ rows, otherRows }) => {
    assert.equal(statesOf(rows, "put cart=milk"), "committed,committed,committed");
    assert.deepEqual(column(otherRows, "cart"), ["milk", "milk", "milk"]);
  },
  ({ rows, otherRows, chips, otherChips }) => {
    [chips, otherChips].forEach((requests) => assert.equal(requests.at(-1), "n1: put cart=eggs → ok"));
    assert.equal(statesOf(rows, "put cart=eggs"), "committed,committed,missing");
    assert.deepEqual(column(otherRows, "cart"), ["eggs", "eggs", "milk"]);
  },
  ({ chips, otherChips, otherDrawn, colours }) => {
    assert.deepEqual([chips.at(-1), otherChips.at(-1)], ["n3: get cart → waiting", STALE_READ]);
    assert.notEqual(colours[STALE_READ], colours["n1: put cart=eggs → ok"]);
    assert.ok(otherDrawn.includes("milk (stale)"));
  },
  ({ chips, past, colours }) => {
    assert.equal(colours[STALE_READ], colours["n3: get cart → no answer"]);
    assert.equal(chips.at(-1), "n3: get cart → no answer");
    assert.equal((past.all({ k: "return", y: "unknown" }).at(-1).t / SECOND).toFixed(0), "4");
  },
  ({ chips, otherChips, verdicts }) => {
    [chips, otherChips].forEach((requests) => assert.equal(requests.at(-1), "n3: get cart → eggs"));
    assert.deepEqual(verdicts, [...HOLDS, ...HOLDS]);
  },
]);

const lastAnswers = (...answers) => ({ chips, otherChips }) => assert.deepEqual([chips.at(-1), otherChips.at(-1)], answers);

guide("consistency", [
  lastAnswers("n3: get cart → milk", "n3: get cart → milk"),
  lastAnswers("n1: put cart=eggs → ok", "n1: put cart=eggs → ok"),
  lastAnswers("n3: get cart → eggs", STALE_READ),
  lastAnswers("n3: get cart → eggs", "n3: get cart → eggs"),
]);

const versions = (rows) => Object.values(rows).map((row) => `${row.cart} ${row["its version vector"]}`);
const FIGS = "figs · vector n1:2 n2:1 n3:1 · written with context n1:2 n3:1";
const PATH_OF_CART = ["partition of cart", "branch of cart", "leaf of cart", "root"];

/** Checks that these ranges are red in all trees, and that they alone differ between n2 and n3. */
function assertDifferences(trees, ranges) {
  assert.deepEqual(Object.keys(trees.n2).filter((range) => trees.n2[range] !== trees.n3[range]), ranges);
  for (const tree of [trees.n1, trees.n2, trees.n3]) {
    assert.equal(Object.keys(tree).length, 10, "a root, and three levels for each of three keys");
    assert.deepEqual(Object.keys(tree).filter((range) => tree[range].endsWith("!")), ranges);
  }
}

guide("vectors", [
  ({ rows, chips }) => {
    assert.deepEqual(versions(rows), Array(3).fill("milk n1:1"));
    assert.equal(chips.at(-1), "n3: get cart → milk");
  },
  ({ rows, trees }) => {
    assert.deepEqual(versions(rows), ["rice n1:2", "rice n1:2", "jam n1:1 n3:1"]);
    assertDifferences(trees, PATH_OF_CART);
  },
  ({ rows, past, trees, drawn }) => {
    assertDifferences(trees, PATH_OF_CART);
    assert.equal(trees.n3["leaf of cart"], `${past.all({ k: "x.replica", n: "3" }).at(-1).b.hashes.cart}!`);
    assertDrawn(drawn, "ListHashes");
    assert.equal(past.since(4).all({ k: "send", n: "3", p: "2", y: "ListHashes" }).length, 3, "one question for each level");
    assert.ok(!past.since(4).has({ k: "invoke" }));
    assert.equal(rows.n3.cart, "jam");
  },
  ({ rows, past }) => {
    assert.equal(versions(rows)[2], "rice and jam n1:2 n3:1");
    assert.ok(past.since(4).has({ k: "send", n: "3", y: "ListKeys" }));
    assert.deepEqual(past.since(4).all({ k: "send", p: "3", y: "Pulled" }).map(({ b }) => b.keys), [["cart"]]);
  },
  ({ trees, chips, siblings }) => {
    assert.deepEqual(siblings, ["rice · vector n1:2 · written with context n1:1", "jam · vector n1:1 n3:1 · written with context n1:1"]);
    assertDifferences(trees, []);
    assert.equal(chips.at(-1), "n2: get cart → rice and jam");
  },
  ({ rows, siblings }) => {
    assert.deepEqual(versions(rows), Array(3).fill("figs n1:2 n2:1 n3:1"));
    assert.deepEqual(siblings, [FIGS]);
  },
  ({ rows, siblings, verdicts }) => {
    assert.deepEqual(column(rows, "cart"), Array(3).fill("figs and salt"));
    assert.deepEqual(siblings, [FIGS, "salt · vector n1:3 · written with context n1:2"]);
    assert.deepEqual(verdicts, HOLDS);
  },
]);

/** The lock's queue, such as `n2 holds · token, n4 waits · consensus`. */
const queue = (chips) => chips.flatMap((chip) => /^n\d (holds|waits) · \w+/.exec(chip)?.[0] ?? []).join(", ");
const fence = (chip) => Number(/fence (\d+)/.exec(chip)[1]);

guide("locks", [
  ({ chips }) => assert.equal(queue(chips), "n2 holds · token"),
  ({ ring, whole }) => {
    assertNodes(ring, "n3", /token refused$/);
    assert.ok(whole.all({ k: "x.queue" }).every(({ b }) => b.entries.every(([node]) => node !== "3")));
  },
  ({ ring, chips, whole }) => {
    assert.equal(queue(chips), "n2 holds · token, n4 waits · consensus");
    assertNodes(ring, "n4", /waits$/);
    assert.deepEqual(whole.all({ k: "x.lock", n: "4" }).slice(0, 3).map(({ y }) => y), ["asks", "waits", "granted"]);
  },
  ({ ring, chips }) => {
    assert.equal(queue(chips), "n2 holds · token, n4 waits · consensus, n5 waits · ticket");
    assertNodes(ring, "n5", /waits in place 2$/);
  },
  ({ ring, chips }) => {
    assert.equal(queue(chips), "n4 holds · consensus, n5 waits · ticket");
    assertNodes(ring, "n2", /released$/);
    assertNodes(ring, "n5", /waits in place 1$/);
  },
  ({ chips, past, verdicts }) => {
    assert.equal(queue(chips), "n5 holds · ticket");
    const grants = past.all({ k: "x.lock", y: "granted" });
    assert.deepEqual(grants.map(({ n }) => n), ["2", "4", "5"]);
    assert.ok(grants[0].b.fence < grants[1].b.fence && grants[1].b.fence < grants[2].b.fence);
    assert.deepEqual(verdicts, HOLDS);
  },
]);

const lastWrites = (write) => ({ chips, otherChips }) => assert.deepEqual([chips.at(-1), otherChips.at(-1)], [write, write]);

guide("unfenced", [
  lastWrites("written by n2 with fence 2"),
  lastWrites("written by n3 with fence 5"),
  ({ chips, otherChips, verdicts }) => {
    assert.equal(queue(chips), "n3 holds · consensus");
    assert.equal(chips.at(-1), "the work of n3 is overwritten by n2 with fence 2");
    assert.deepEqual(otherChips.slice(-2), ["written by n3 with fence 5", "refused n2 with fence 2"]);
    assert.match(verdicts.join(), /^FencesRise violated at .*,All invariants hold$/);
  },
]);

guide("fence", [
  ({ ring, chips, past }) => {
    assertNodes(ring, "n2", /holds, fence 2$/);
    assert.equal(chips.at(-1), "written by n2 with fence 2");
    assert.ok(past.all({ k: "send", n: "2", y: "Renew" }).length > 1);
  },
  ({ chips }) => {
    assert.equal(queue(chips), "n2 holds · consensus, n3 waits · consensus");
    assert.ok(fence(chips[1]) > fence(chips[0]));
  },
  ({ ring, chips, past }) => {
    assertNodes(ring, "n2", /^paused/);
    assert.match(chips[0], /^n2 holds.*lease 0\.[1-5] s$/);
    assert.ok(!past.since(4).has({ k: "send", n: "2" }));
  },
  ({ ring, chips, past }) => {
    assert.ok(past.has({ k: "x.lock", y: "expired", p: "2" }));
    assertNodes(ring, "n2 n3", /holds, fence/);
    assert.equal(queue(chips), "n3 holds · consensus");
    assert.match(chips.at(-1), /^written by n3/);
  },
  ({ ring, past }) => {
    assertNodes(ring, "n2", /^follower.*holds, fence 2$/);
    assert.deepEqual(past.since(6.5).all({ k: "x.lock", y: "writes", n: "2" }).map(({ b }) => b.fence), [2]);
  },
  ({ rows, chips, colours, whole, verdicts }) => {
    for (const row of Object.values(rows)) {
      assert.deepEqual(Object.values(row).filter((cell) => cell.endsWith("refused")), ["put report=n2@2 if…, term 1, committed, refused"]);
    }
    assert.equal(colours["refused put report=n2@2 if…"], colours["refused n2 with fence 2"]);
    assert.notEqual(colours["refused put report=n2@2 if…"], colours["1 put report=n3@5 if…"]);
    assert.match(chips.at(-2), /^written by n3/);
    assert.equal(chips.at(-1), "refused n2 with fence 2");
    assert.ok(!whole.since(5).has({ k: "x.lock", y: "written", p: "2" }));
    assert.deepEqual(verdicts, HOLDS);
  },
]);

const shares = (policy) => Object.keys(policy).filter((heading) => /^n\d$/.test(heading)).map((backend) => policy[backend]);
const spread = (policy) => Math.max(...shares(policy)) - Math.min(...shares(policy));

guide("ring", [
  ({ policies, ring }) => {
    assertNodes(ring, "n2 n3 n4", /^backend/);
    assert.equal(policies.ring.n2 + policies.ring.n3 + policies.ring.n4, 60);
  },
  ({ policies }) => {
    assert.equal(Object.keys(policies).length, 8);
    assert.deepEqual([policies.ring.Moved, policies.maglev.Moved], [0, 0]);
    assert.deepEqual(shares(policies["round-robin"]), [20, 20, 20]);
    assert.ok(policies["round-robin"].Moved > 30);
  },
  ({ policies, past, hashRing }) => {
    assert.match(hashRing, /2\d % changed hands/);
    const [before, after] = past.all({ k: "x.round" }).slice(-2).map(({ b }) => b.ring);
    assert.ok(after.every((owner, position) => owner === before[position] || owner === 5));
    assert.ok(policies.ring.Moved > 0 && policies.ring.Moved === policies.ring.n5);
  },
  ({ policies }) => {
    assert.deepEqual([policies.ring.Moved, policies.maglev.Moved], [0, 0]);
    assert.ok(policies["bounded-load"].Moved > 0 && spread(policies.maglev) > 0);
    assert.ok(spread(policies["bounded-load"]) < spread(policies.ring));
  },
]);

guide("balancing", [
  ({ policies }) => assert.deepEqual(shares(policies["round-robin"]), [15, 15, 15, 15]),
  ({ policies }) => assert.deepEqual([policies.ring.Moved, policies["round-robin"].n2], [0, 15]),
  ({ policies, verdicts }) => {
    const fastest = Object.keys(policies).toSorted((one, other) => policies[one]["Mean time"] - policies[other]["Mean time"]);
    assert.deepEqual(fastest.slice(0, 3).sort(), ["bounded-load", "least-connections", "p2c"]);
    fastest.slice(0, 3).forEach((name) => assert.ok(policies[name].n2 < 8, name));
    assert.deepEqual(verdicts, HOLDS);
  },
  ({ ring, policies }) => {
    assert.equal(ring.n2, "backend, weight 3");
    assert.deepEqual([shares(policies.weighted), shares(policies["round-robin"])], [[30, 10, 10, 10], [15, 15, 15, 15]]);
    assert.ok(policies.random.n2 > 22);
  },
]);

/** What the services have done for a saga, in order. */
const stepsOf = (past, o) => past.all({ k: "x.step", o }).map(({ y, b }) => `${b.service} ${y}`);

guide("saga", [
  ({ ring, past }) => {
    assert.deepEqual(stepsOf(past, 1), ["flight booked", "hotel booked", "car booked"]);
    assertNodes(ring, "n1", /^coordinator, S1 succeeded/);
  },
  ({ past }) => assert.deepEqual(stepsOf(past, 2), ["flight booked", "hotel booked", "car refused"]),
  ({ ring, past }) => {
    assertNodes(ring, "n1", /S2 compensating/);
    assert.deepEqual(stepsOf(past, 2).slice(3), ["car nothing-to-cancel", "hotel cancelled"]);
  },
  ({ ring, rows, past }) => {
    assert.ok(past.has({ k: "drop", n: "3", y: "Success", o: 2 }));
    assert.match(rows.n1.timers, /^S2: next call in/);
    assertNodes(ring, "n2", /^flight, S2 booked/);
  },
  ({ past }) => {
    assert.equal(stepsOf(past, 2).at(-1), "hotel repeated");
    assert.ok(past.since(4).has({ k: "send", n: "3", y: "Success" }));
  },
  ({ ring, past, verdicts }) => {
    assertNodes(ring, "n2 n3", /S2 cancelled/);
    assertNodes(ring, "n1", /S2 rolled back/);
    const [booked, cancelled] = past.all({ k: "x.step", n: "2", o: 2 });
    assert.equal(Math.round((cancelled.t - booked.t) / SECOND), 2);
    assert.deepEqual(verdicts, HOLDS);
  },
]);
