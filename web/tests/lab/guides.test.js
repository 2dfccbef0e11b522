// The guides to the protocols: what each step says must be on the page, or in the trace.

import assert from "node:assert/strict";
import { assertNodes, SECOND, useGuides } from "./walk.js";

const guide = useGuides();

const [N1A, N1B] = [1001, 2001].map((twin) => twin.toString(16));

const applied = (node) => Number(/applied (\d+)/.exec(node)[1]);

guide("election", [
  ({ ring, past }) => {
    assertNodes(ring, "n1", /^leader · term 1/);
    assertNodes(ring, "n2 n3 n4 n5", /^follower · term 1/);
    assert.equal(past.list("p", { k: "send", n: "1", text: /^\(Append / }), "2,3,4,5");
    assert.equal(past.list("p", { k: "send", n: "1", text: /^\(Heartbeat / }), "2,3,4,5");
  },
  ({ ring, past }) => {
    assert.equal(ring.n1, "down");
    assertNodes(ring, "n2 n3 n4 n5", /^follower/);
    assert.ok(past.has({ k: "crash", n: "1", t: 3 * SECOND }));
    assert.ok(!past.since(3).has({ k: "send", text: /^\(Heartbeat / }) && !past.since(3).has({ k: "return", y: "ok" }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n4", /^precandidate · term 1/);
    assert.equal(past.since(3).list("n", { k: "send", y: "RequestVote" }), "4");
    assert.equal(past.since(3).list("n", { k: "send", y: "Vote", text: /pre: true.*granted: true/ }), "2,3,5");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n4", /^candidate · term 2/);
    assert.equal(past.since(3).list("n", { k: "send", y: "Vote", text: /pre: false.*granted: true/ }), "2,3,5");
    const [request] = past.since(3).all({ k: "send", y: "RequestVote", p: "1", text: /pre: false/ });
    assert.ok(past.has({ k: "drop", m: request.m }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n4", /^leader · term 2/);
    assert.equal((past.since(3).all({ k: "role", y: "leader" })[0].t / SECOND - 3).toFixed(1), "1.2");
    assert.ok(past.since(3).has({ k: "return", y: "ok" }));
  },
  ({ ring, past }) => {
    assert.ok(past.has({ k: "restart", n: "1", t: 6 * SECOND }));
    assertNodes(ring, "n1", /^follower · term 2/);
    assert.ok(applied(ring.n1) >= applied(ring.n4) - 1);
  },
]);

guide("partition", [
  ({ ring, past }) => {
    assertNodes(ring, "n1", /^leader · term 1/);
    assert.equal(past.since(3).list("n", { k: "deliver", p: "1" }), "2");
    assert.ok(!past.since(3).has({ k: "apply", n: "1" }));
  },
  ({ ring }) => assertNodes(ring, "n1 n2 n3 n4 n5", /^follower · term 1/),
  ({ ring, past }) => {
    assertNodes(ring, "n4", /^leader · term 2/);
    assertNodes(ring, "n1 n2", /applied 36$/);
    assert.ok(["n3", "n4", "n5"].every((name) => applied(ring[name]) > 36));
    assert.ok(past.since(3).has({ k: "return", y: "ok" }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1 n2", /^precandidate · term 1/);
    assert.ok(past.has({ k: "return", y: "refused", o: past.since(3).all({ k: "invoke", p: "1" })[0].o }));
    assert.equal(past.since(3).list("n", { k: "deliver", p: "2" }), "1");
  },
  ({ ring, whole, verdicts }) => {
    assertNodes(ring, "n1 n2", /^follower · term 2/);
    assert.ok(Math.min(applied(ring.n1), applied(ring.n2)) >= applied(ring.n4) - 2);
    assert.equal(whole.since(3).list("n", { k: "role", y: "candidate" }), "4");
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

/** The nodes that took a request since this moment and answered it with success. */
function answering(past, seconds) {
  const taken = past.since(seconds).all({ k: "invoke" });
  return [...new Set(taken.filter(({ o }) => past.has({ k: "return", y: "ok", o })).map(({ p }) => p))].sort().join();
}

const content = (cell) => cell.split(", ")[0];
const millisecondsLeft = ({ timers }) => Number(/^election in (\d+) ms$/.exec(timers)[1]);

guide("paxos", [
  ({ ring, rows }) => {
    assert.match(ring.n1, /leader · ballot 1/);
    assert.match(rows.n1["slot 20"], /ballot 1, pending/);
    assert.deepEqual([rows.n2["slot 20"], rows.n3["slot 20"]], [undefined, rows.n1["slot 20"]]);
  },
  ({ rows, whole }) => {
    assert.equal(rows.n1.timers, "");
    assert.ok(millisecondsLeft(rows.n2) < millisecondsLeft(rows.n3));
    const [timeout] = whole.since(3).all({ k: "send", n: "2", y: "Canvass" });
    assert.equal(Math.ceil(timeout.t / 1e6), 3900 + millisecondsLeft(rows.n2), "the timer fires when the page says");
  },
  ({ past }) => assert.ok(past.has({ k: "send", n: "2", y: "Prepare", text: /ballot: e2.*first: #20/ })),
  ({ past }) => assert.ok(past.has({ k: "send", n: "3", y: "Promise", text: /first: #20.*accepted: \[Record \{ epoch: e1/ })),
  ({ ring, rows }) => {
    assert.match(ring.n2, /leader · ballot 2/);
    assert.match(rows.n3["slot 20"], /ballot 1, pending/);
    assert.equal(rows.n2["slot 20"], `${content(rows.n3["slot 20"])}, ballot 2, pending`);
  },
  ({ rows, past }) => {
    [rows.n2, rows.n3].forEach((row) => assert.equal(row["slot 20"], `${content(rows.n1["slot 20"])}, ballot 2, committed`));
    assert.ok(past.since(4.22).has({ k: "return", y: "ok" }) && !past.since(4.22).has({ k: "send", y: "Prepare" }));
  },
]);

guide("zab", [
  ({ ring, rows }) => {
    assert.equal(ring.n3, "down");
    assert.match(rows.n1["slot 30"], /epoch 1, committed/);
    assert.match(rows.n3["slot 31"], /epoch 1, pending/);
    assert.deepEqual([rows.n1["slot 31"], rows.n2["slot 30"]], [undefined, undefined]);
  },
  ({ past }) => {
    assert.equal(past.since(3).all({ k: "send", y: "Vote" })[0].n, "2");
    assert.equal(past.since(3).list("n", { k: "send", y: "Vote", text: /choice: Some\(n1\)/ }), "1,2");
  },
  ({ past }) => assert.deepEqual(["NewEpoch", "AckEpoch"].map((y) => past.since(3).list("n", { k: "send", y })), ["1", "2"]),
  ({ ring, rows }) => {
    assert.match(ring.n1, /leader · epoch 2/);
    assert.equal(rows.n2["slot 30"], rows.n1["slot 30"]);
    assert.match(rows.n2["slot 30"], /epoch 1/);
    assert.doesNotMatch(rows.n1["slot 31"] ?? "", /committed/);
  },
  ({ rows }) => {
    assert.match(rows.n1["slot 31"], /epoch 2, committed/);
    assert.match(rows.n3["slot 31"], /epoch 1, pending/);
  },
  ({ ring, rows }) => {
    assert.match(ring.n3, /follower · epoch 2/);
    [rows.n2, rows.n3].forEach((row) => assert.deepEqual({ ...row, timers: "" }, { ...rows.n1, timers: "" }));
  },
]);

guide("vsr", [
  ({ ring, rows }) => {
    assert.match(ring.n1, /primary · view 1/);
    assert.ok(rows.n2["slot 16"] && !rows.n2["slot 17"]);
    assert.match(rows.n3["slot 20"], /view 1, committed/);
  },
  ({ ring, past }) => {
    assert.equal(past.since(3).list("n", { k: "send", y: "StartViewChange" }), "2");
    assertNodes(ring, "n2 n3", /view 1/);
  },
  ({ past }) => assert.ok(past.has({ k: "send", n: "3", y: "DoViewChange", text: /view: e2\.2.*last: #20/ })),
  ({ rows, past }) => {
    assert.ok(past.has({ k: "send", n: "2", y: "GetState", text: /after: #16/ }) && past.has({ k: "send", n: "3", y: "NewState" }));
    assert.equal(rows.n2["slot 17"], undefined);
  },
  ({ ring, rows, past }) => {
    assert.match(ring.n2, /primary · view 2/);
    assert.equal(rows.n2["slot 20"], rows.n1["slot 20"]);
    assert.ok(past.since(4).has({ k: "return", y: "ok" }));
  },
]);

/** Checks what all other nodes hold of a member, and their timers. */
function assertOpinion(rows, member, opinion, timers) {
  for (const node of Object.keys(rows).filter((node) => node !== member)) {
    assert.equal(rows[node][member], opinion, node);
    assert.match(rows[node].timers, timers, node);
  }
}

const ONLY_PROBING = /^(next probe|ack from n\d) in .*$/;

guide("gossip", [
  ({ rows, past }) => {
    assertOpinion(rows, "n3", "alive, incarnation 0", ONLY_PROBING);
    assert.equal(past.since(3.7).all({ k: "send", y: "Ping" }).length, 5);
  },
  ({ ring, rows, past }) => {
    assert.match(ring.n3, /paused/);
    assert.match(rows.n1.timers, /ack from n3/);
    assert.equal(past.list("p", { k: "send", n: "1", y: "PingRequest" }), "2,4,5");
  },
  ({ rows }) => assertOpinion(rows, "n3", "suspect, incarnation 0", /n3 is dead in 23\.\d s/),
  ({ ring, rows }) => {
    assert.equal(ring.n3, "all alive");
    assertOpinion(rows, "n3", "alive, incarnation 1", ONLY_PROBING);
  },
  ({ rows }) => assertOpinion(rows, "n5", "suspect, incarnation 0", /n5 is dead in 3\.\d+ s/),
  ({ rows }) => assertOpinion(rows, "n5", "dead, incarnation 0", ONLY_PROBING),
]);

guide("availability", [
  ({ ring, otherRing, otherPast }) => {
    assertNodes(ring, "n4", /^leader/);
    assertNodes(otherRing, "n2 n3 n4", /^cart: /);
    assertNodes(otherRing, "n1 n5", /^$/);
    const writers = otherPast.all({ k: "invoke", y: "put" }).filter(({ b }) => b.key === "cart");
    assert.deepEqual([...new Set(writers.map(({ p }) => p))].sort(), ["1", "5"]);
  },
  ({ whole, otherRing, otherPast }) => {
    assert.ok(whole.since(2.05).all({ k: "return", y: "ok" })[0].t > 3.05 * SECOND);
    assert.notEqual(answering(otherPast, 2), "");
    assertNodes(otherRing, "n2 n3 n5", /^cart: v42$/);
  },
  ({ ring, past, otherRing, otherPast }) => {
    assertNodes(ring, "n2", /^leader/);
    assert.doesNotMatch(answering(past, 2), /[14]/);
    assert.equal(answering(otherPast, 2), "1,2,3,4,5");
    assertNodes(otherRing, "n1 n4", /^cart: v78$/);
    assertNodes(otherRing, "n2 n3 n5", /^cart: v79$/);
  },
  ({ ring, otherRing }) => {
    assert.ok(Math.min(applied(ring.n1), applied(ring.n4)) >= applied(ring.n2) - 2);
    assertNodes(otherRing, "n2 n3 n4", /^cart: v78 v83$/);
    assertNodes(otherRing, "n1 n5", /^$/);
  },
  ({ otherRing, verdicts }) => {
    assertNodes(otherRing, "n2 n3 n4", /^cart: v94$/);
    assert.deepEqual(verdicts, ["All invariants hold", "All invariants hold"]);
  },
]);

guide("blocking", [
  ({ ring, past }) => {
    assertNodes(ring, "n1", /^coordinator, T2 prepared/);
    assertNodes(ring, "n2 n3 n4", /^participant, T2 prepared/);
    assert.equal(past.list("n", { k: "send", y: "Vote(Yes)", o: 2 }), "1,2,3,4");
  },
  ({ ring, past, whole }) => {
    assert.equal(ring.n1, "down");
    assertNodes(ring, "n2 n3 n4", /T2 prepared/);
    assert.equal(past.list("n", { k: "send", y: "Inquire", p: "1", o: 2 }), "2,3,4");
    assert.ok(!whole.has({ y: /^Decided/, o: 2 }) && !whole.has({ k: "restart" }));
  },
  ({ ring, past, otherRing, otherPast }) => {
    const begun = (past, o) => past.all({ k: "invoke", o }).map(({ t, b }) => ({ t, b }));
    assert.deepEqual(begun(otherPast, 1), begun(past, 2));
    assertNodes(ring, "n2 n3 n4", /T2 prepared/);
    assertNodes(otherRing, "n2", /^coordinator/);
    assert.ok(otherPast.has({ k: "decide", n: "2", y: "Decided(Abort)", o: 1 }));
    assert.equal(otherPast.list("n", { k: "disk_write", y: "Done(Abort)", o: 1 }), "2,3,4");
  },
  ({ ring, past, verdicts }) => {
    assertNodes(ring, "n2 n3 n4", /T2 prepared/);
    assert.ok(past.since(30).has({ k: "violation", y: "Termination" }));
    assert.equal(verdicts[1], "All invariants hold");
  },
]);

guide("splitting", [
  ({ past }) => {
    assert.equal(past.list("n", { k: "send", y: "Vote(Yes)", o: 2 }), "1,2,3,4");
    assert.equal(past.list("p", { k: "send", n: "1", y: "PreCommit", o: 2 }), "1,2,3,4");
    assert.ok(!past.has({ k: "deliver", y: "PreCommit", o: 2 }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1 n2", /T2 pre-committed/);
    assertNodes(ring, "n3 n4", /T2 prepared/);
    assert.equal(past.list("p", { k: "drop", y: "PreCommit", o: 2 }), "3,4");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n3 n4", /T2 aborted/);
    assert.equal(past.list("p", { k: "send", n: "4", y: "Query", o: 2 }), "1,2,3");
    assert.equal(past.list("n", { k: "deliver", p: "4", y: "Query", o: 2 }), "3");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1", /T2 committed/);
    assertNodes(ring, "n3 n4", /T2 aborted/);
    assert.match(past.all({ k: "violation", y: "Atomicity" })[0].b.detail, /transaction 2 is split/);
  },
  ({ otherPast, verdicts }) => {
    const outcomes = { k: "disk_write", y: /^Done/, o: 2 };
    assert.deepEqual([otherPast.list("n", outcomes), otherPast.list("y", outcomes)], ["1,2,3,4", "Done(Commit)"]);
    assert.ok(otherPast.all(outcomes).every((event) => event.t > 2.335 * SECOND));
    assert.equal(verdicts[1], "All invariants hold");
  },
]);

/** The digests that a node has named for slot 2 of view 0 in this kind of message. */
function digestsOfSlot2(past, n, type) {
  const text = new RegExp(`\\b${type} \\{ view: 0, slot: #2,.*?digest: (\\w+)`);
  return [...new Set(past.all({ k: "send", n, text }).map((event) => text.exec(event.b.text)[1]))];
}

guide("byzantine", [
  ({ ring, past, whole }) => {
    assertNodes(ring, "n1a n1b", /^Byzantine, primary · view 0/);
    assert.deepEqual([N1A, N1B].map((n) => whole.list("p", { k: "send", n })), ["4", "3"]);
    assert.equal(new Set([N1A, N1B].flatMap((n) => digestsOfSlot2(past, n, "PrePrepare"))).size, 2);
  },
  ({ past, whole }) => {
    assert.equal(new Set(["3", "4"].flatMap((n) => digestsOfSlot2(past, n, "Prepare"))).size, 2);
    assert.deepEqual(digestsOfSlot2(whole, "2", "Prepare"), []);
    assert.ok(!whole.has({ k: "send", text: /Commit \{ view: 0, slot: #2,/ }));
  },
  ({ past }) => {
    assert.ok(!past.has({ k: "apply" }));
    assert.equal(past.since(1).list("n", { k: "send", n: /^\d$/, text: /body: ViewChange/ }), "2,3,4");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n2", /^primary · view 1/);
    assert.equal(past.list("p", { k: "send", n: "2", text: /body: NewView/ }), "3,4");
  },
  ({ ring, past, verdicts }) => {
    assert.ok(past.has({ k: "return", y: "ok" }));
    assertNodes(ring, "n2 n3 n4", /view 1, applied 6$/);
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

const blocks = (past, y) => past.all({ k: "x.block", y }).map(({ n, b }) => [n, b.height, b.holds].join(" ").trim());

guide("double-spend", [
  ({ ring, past }) => {
    assertNodes(ring, "n1", /^seller, height 2/);
    assertNodes(ring, "n4", /^double-spender/);
    assert.deepEqual(blocks(past, "withheld"), ["4 3 refund"]);
    assert.ok(past.has({ k: "x.attack", n: "4", y: "paid" }));
  },
  ({ ring, past }) => {
    assert.deepEqual(blocks(past.since(5), "mined"), ["2 3 payment"]);
    assert.deepEqual(blocks(past, "withheld"), ["4 3 refund", "4 4"]);
    assertNodes(ring, "n1 n2 n3", /height 3/);
    assert.ok(!past.has({ k: "send", n: "4", y: "Blocks" }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1", /height 4/);
    assert.ok(past.since(10).has({ k: "x.attack", n: "1", y: "goods-delivered" }));
  },
  ({ ring, past }) => {
    assertNodes(ring, "n4", /height 5/);
    assertNodes(ring, "n1 n2 n3", /height 4/);
    assert.equal(past.list("p", { k: "send", n: "4", y: "Blocks" }), "1,2,3");
  },
  ({ past, verdicts }) => {
    const tip = past.all({ k: "x.block", y: "withheld" }).at(-1).b.hash;
    const switches = past.all({ k: "state", y: "reorganisation", n: /[123]/ });
    assert.deepEqual(switches.map(({ b }) => [b.tip, b.disconnected]), Array(3).fill([tip, 2]));
    assert.ok(past.has({ k: "x.attack", n: "1", y: "payment-reversed" }));
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);
