// The guides to the protocols: what each step says must be on the page, or in the trace.

import assert from "node:assert/strict";
import { assertDrawn, assertNodes, column, SECOND, statesOf, useGuides } from "./walk.js";

const guide = useGuides();

const [N1A, N1B] = [1001, 2001].map((twin) => twin.toString(16));

/** Checks that these nodes have the same log, and know the same of it. */
function assertSameLogs(rows, names) {
  const [first, ...others] = names.split(" ").map((name) => ({ ...rows[name], timers: "" }));
  others.forEach((row) => assert.deepEqual(row, first));
}

const milkIsWritten = ({ chips }) => assert.match(chips.join(), /^n\d: put cart=milk → ok$/);
const allCommit = ({ ring }) => assertNodes(ring, "n1 n2 n3 n4", /T0 committed$/);

guide("election", [
  ({ ring, past, chips }) => {
    assert.deepEqual(chips, ["n1: put cart=milk → ok"]);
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
  ({ ring, rows, past, chips }) => {
    assertNodes(ring, "n4", /^leader · term 2/);
    assert.equal(rows.n4["slot 4"], "an empty entry, term 2, committed");
    assert.equal((past.since(3).all({ k: "role", y: "leader" })[0].t / SECOND - 3).toFixed(1), "1.2");
    assert.equal(chips.at(-1), "n4: put cart=eggs → ok");
  },
  ({ ring, rows, past }) => {
    assert.ok(past.has({ k: "restart", n: "1", t: 6 * SECOND }));
    assertNodes(ring, "n1", /^follower · term 2/);
    assertSameLogs(rows, "n1 n4");
  },
]);

guide("partition", [
  milkIsWritten,
  ({ ring, rows, past }) => {
    assertNodes(ring, "n1", /^leader · term 1/);
    assert.equal(past.since(3).list("n", { k: "deliver", p: "1" }), "2");
    assert.equal(statesOf(rows, "put cart=eggs"), "pending,pending,missing,missing,missing");
  },
  ({ ring }) => assertNodes(ring, "n1 n2 n3 n4 n5", /^follower · term 1/),
  ({ ring, rows, chips }) => {
    assertNodes(ring, "n4", /^leader · term 2/);
    assert.equal(statesOf(rows, "put cart=tea"), "missing,missing,committed,committed,committed");
    assert.deepEqual(column(rows, "slot 4").map(content), [...Array(2).fill("put cart=eggs"), ...Array(3).fill("an empty entry")]);
    assert.equal(chips.at(-1), "n4: put cart=tea → ok");
  },
  ({ ring, past, chips }) => {
    assertNodes(ring, "n1 n2", /^precandidate · term 1/);
    assert.ok(chips.includes("n1: put cart=eggs → no answer"));
    assert.equal(past.since(3).list("n", { k: "deliver", p: "2" }), "1");
  },
  ({ ring, rows, whole, verdicts }) => {
    assertNodes(ring, "n1 n2", /^follower · term 2/);
    assertSameLogs(rows, "n1 n2 n3 n4 n5");
    assert.equal(statesOf(rows, "put cart=eggs"), "missing,missing,missing,missing,missing");
    assert.equal(whole.since(3).list("n", { k: "role", y: "candidate" }), "4");
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

const content = (cell) => cell.split(", ")[0];
const millisecondsLeft = ({ timers }) => Number(/^election in (\d+) ms$/.exec(timers)[1]);

guide("conflict", [
  ({ ring, rows }) => {
    assert.equal(ring.n1, "down");
    ["eggs", "tea", "rice"].forEach((value) => assert.equal(statesOf(rows, `put cart=${value}`), "pending,missing,missing"));
  },
  ({ rows }) => assert.deepEqual(column(rows, "slot 5"), ["put cart=tea, term 1, pending", ...Array(2).fill("put cart=jam, term 2, committed")]),
  ({ ring, notes }) => {
    assert.equal(ring.n2, "down");
    assert.equal(notes[0], "n3 sends Vote (pre): no to n1, because the log of n3 is newer: it ends with term 2 at slot 5, and the candidate's with term 1 at slot 6");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n3", /^leader · term 3/);
    assert.ok(past.has({ k: "send", n: "1", text: /^\(Rejected .* prev: #5, hint: #5, hint_epoch: e1/ }));
  },
  ({ rows, past, chips, verdicts }) => {
    assertSameLogs(rows, "n1 n3");
    assert.ok(past.has({ k: "send", n: "3", p: "1", text: /^\(Append .* prev: #3,/ }));
    assert.deepEqual(chips.filter((chip) => chip.endsWith("ok")), ["n1: put cart=milk → ok", "n2: put cart=jam → ok"]);
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

guide("paxos", [
  ({ past }) => assert.equal(past.list("n", { k: "send", y: "Promise", text: /accepted: \[\]/ }), "2,3"),
  milkIsWritten,
  ({ ring, rows, drawn }) => {
    assertNodes(ring, "n1", /^proposer · ballot 1/);
    assertNodes(ring, "n2 n3", /^acceptor · ballot 1/);
    assert.equal(statesOf(rows, "put cart=eggs"), "chosen,missing,pending");
    assertDrawn(drawn, "Accept Accepted");
  },
  ({ rows, whole }) => {
    assert.equal(rows.n1.timers, "");
    assert.ok(millisecondsLeft(rows.n2) < millisecondsLeft(rows.n3));
    const [timeout] = whole.since(3).all({ k: "send", n: "2", y: "Canvass" });
    assert.equal(Math.ceil(timeout.t / 1e6), 3900 + millisecondsLeft(rows.n2), "the timer fires when the page says");
  },
  ({ ring, past, drawn }) => {
    assertNodes(ring, "n2", /^preparing · ballot 2/);
    assert.ok(past.has({ k: "send", n: "2", y: "Prepare", text: /ballot: e2.*first: #4/ }));
    assertDrawn(drawn, "Prepare");
    assert.ok(past.has({ k: "send", n: "3", y: "Promise", text: /first: #4.*accepted: \[Record \{ epoch: e1/ }));
  },
  ({ ring, rows }) => {
    assert.match(ring.n2, /^proposer · ballot 2/);
    assert.deepEqual([rows.n2["slot 4"], rows.n3["slot 4"]], ["put cart=eggs, ballot 2, pending", "put cart=eggs, ballot 1, pending"]);
  },
  ({ rows, past, chips, drawn }) => {
    [rows.n2, rows.n3].forEach((row) => assert.equal(row["slot 4"], "put cart=eggs, ballot 2, chosen"));
    assert.equal(chips.at(-1), "n2: put cart=tea → ok");
    assert.ok(!past.since(4.35).has({ k: "send", y: "Prepare" }));
    assertDrawn(drawn, "Accept Accepted Chosen");
  },
]);

guide("duel", [
  ({ past }) => assert.equal(past.since(3).list("p", { k: "send", n: "2", y: "Promise" }), "1"),
  ({ rows, past }) => {
    assert.equal(past.since(3).list("p", { k: "send", n: "2", y: "Promise" }), "1,3");
    assert.equal(statesOf(rows, "put cart=milk"), "pending,missing,missing");
  },
  ({ notes }) => assert.equal(notes[0], "n2 sends Nack to n1, because n2 has promised ballot 2 to n3"),
  ({ rows, notes }) => {
    assert.equal(notes[0], "n2 sends Nack to n3, because n2 has promised ballot 3 to n1");
    assert.equal(statesOf(rows, "put cart=milk"), "pending,missing,missing");
  },
  ({ rows, past, verdicts }) => {
    assert.equal(statesOf(rows, "put cart=milk"), "chosen,chosen,missing");
    assert.ok(past.since(3.8).has({ k: "send", n: "3", y: "Canvass" }) && !past.since(3.8).has({ k: "send", y: "Support" }));
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

guide("zab", [
  milkIsWritten,
  ({ ring, rows, drawn }) => {
    assert.equal(ring.n3, "down");
    assert.equal(statesOf(rows, "put cart=eggs"), "committed,missing,committed");
    assert.equal(statesOf(rows, "put cart=tea"), "missing,missing,pending");
    assertDrawn(drawn, "Proposal");
  },
  ({ ring, past, drawn }) => {
    assertNodes(ring, "n1 n2", /^looking/);
    assert.equal(past.since(3).all({ k: "send", y: "Vote" })[0].n, "2");
    assert.equal(past.since(3).list("n", { k: "send", y: "Vote", text: /choice: Some\(n1\)/ }), "1,2");
    assertDrawn(drawn, "Notification");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1", /^discovering · epoch 2/);
    assert.deepEqual(["NewEpoch", "AckEpoch"].map((y) => past.since(3).list("n", { k: "send", y })), ["1", "2"]);
  },
  ({ ring, rows, drawn }) => {
    assert.match(ring.n1, /^leader · epoch 2/);
    assert.equal(rows.n2["slot 4"], "put cart=eggs, epoch 1, committed");
    assertDrawn(drawn, "NewLeader");
  },
  ({ rows, drawn }) => {
    assert.deepEqual([rows.n1["slot 5"], rows.n3["slot 5"]], ["put cart=rice, epoch 2, committed", "put cart=tea, epoch 1, pending"]);
    assertDrawn(drawn, "Proposal Ack Commit");
  },
  ({ ring, rows }) => {
    assert.match(ring.n3, /^follower · epoch 2/);
    assertSameLogs(rows, "n1 n2 n3");
  },
]);

guide("vsr", [
  milkIsWritten,
  ({ ring, rows, drawn }) => {
    assert.match(ring.n1, /^primary · view 1/);
    assert.equal(statesOf(rows, "put cart=eggs"), "committed,missing,committed");
    assertDrawn(drawn, "Prepare PrepareOk");
  },
  ({ ring, rows, past }) => {
    assert.equal(past.since(3).list("n", { k: "send", y: "StartViewChange" }), "2");
    assertNodes(ring, "n2", /^timed out · view 1/);
    assertNodes(ring, "n3", /^backup · view 1/);
    assert.match(rows.n3.timers, /^view change in/);
  },
  ({ past }) => assert.ok(past.has({ k: "send", n: "3", y: "DoViewChange", text: /view: e2\.2.*last: #4/ })),
  ({ ring, rows, past }) => {
    assertNodes(ring, "n2", /^view change · view 2/);
    assert.ok(past.has({ k: "send", n: "2", y: "GetState", text: /after: #3/ }) && past.has({ k: "send", n: "3", y: "NewState" }));
    assert.equal(rows.n2["slot 4"], undefined);
  },
  ({ ring, rows, chips, drawn }) => {
    assert.match(ring.n2, /^primary · view 2/);
    assert.equal(rows.n2["slot 4"], "put cart=eggs, view 1, committed");
    assert.equal(chips.at(-1), "n2: put cart=tea → ok");
    assertDrawn(drawn, "StartView");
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
    assertOpinion(rows, "n2", "alive, incarnation 1", ONLY_PROBING);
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

const NONE = undefined;

guide("availability", [
  ({ ring, otherRows }) => {
    assertNodes(ring, "n4", /^leader/);
    assert.deepEqual(column(otherRows, "cart"), [NONE, "milk", "milk", "milk", NONE]);
  },
  ({ chips, otherChips, otherRows }) => {
    assert.deepEqual([chips.at(-1), otherChips.at(-1)], ["n5: put cart=eggs → waiting", "n5: put cart=eggs → ok"]);
    assert.deepEqual(column(otherRows, "cart"), [NONE, "eggs", "eggs", "milk", "eggs"]);
  },
  ({ ring, chips, otherChips, otherRows }) => {
    assertNodes(ring, "n2", /^leader/);
    assert.deepEqual(chips, ["n5: put cart=eggs → ok", "n1: put cart=tea → no answer"]);
    assert.deepEqual(otherChips, ["n5: put cart=eggs → ok", "n1: put cart=tea → ok"]);
    assert.deepEqual(column(otherRows, "cart"), ["tea", "eggs", "eggs", "tea", "eggs"]);
  },
  ({ rows, otherRows }) => {
    assertSameLogs(rows, "n1 n2 n3 n4 n5");
    assert.deepEqual(column(otherRows, "cart"), [NONE, ...Array(3).fill("eggs and tea"), NONE]);
  },
  ({ chips, otherChips, otherRows, verdicts }) => {
    assert.deepEqual([chips[0], otherChips[0]], ["n5: get cart → eggs", "n5: get cart → eggs and tea"]);
    assert.deepEqual(column(otherRows, "cart"), [NONE, "rice", "rice", "rice", NONE]);
    assert.deepEqual(verdicts, ["All invariants hold", "All invariants hold"]);
  },
]);

guide("blocking", [
  allCommit,
  ({ ring }) => assertNodes(ring, "n1 n2 n3", /T0 aborted$/),
  ({ ring, past, otherRing, otherPast }) => {
    for (const [nodes, events] of [[ring, past], [otherRing, otherPast]]) {
      assertNodes(nodes, "n1", /^coordinator.*, T0 prepared$/);
      assertNodes(nodes, "n2 n3 n4", /^participant, T0 prepared$/);
      assert.equal(events.list("n", { k: "send", y: "Vote(Yes)" }), "1,2,3,4");
    }
  },
  ({ ring, otherRing, whole }) => {
    for (const nodes of [ring, otherRing]) {
      assert.equal(nodes.n1, "down");
      assertNodes(nodes, "n2 n3 n4", /T0 prepared$/);
    }
    assert.ok(!whole.has({ k: "deliver", y: "Vote(Yes)" }));
    assert.ok(!whole.has({ y: /^Decided/ }) && !whole.has({ k: "restart" }));
  },
  ({ ring, chips, past, otherRing, otherChips, otherPast }) => {
    assert.equal(past.list("n", { k: "send", y: "Inquire", p: "1" }), "2,3,4");
    assertNodes(ring, "n2 n3 n4", /T0 blocked$/);
    assertNodes(otherRing, "n2 n3 n4", /T0 aborted$/);
    assertNodes(otherRing, "n2", /^coordinator/);
    assert.ok(otherPast.has({ k: "decide", n: "2", y: "Decided(Abort)" }));
    assert.deepEqual([...chips, ...otherChips], ["n1: transaction T0 → waiting", "n1: transaction T0 → aborted"]);
  },
  ({ ring, past, verdicts }) => {
    assertNodes(ring, "n2 n3 n4", /T0 blocked$/);
    assert.ok(past.since(30).has({ k: "violation", y: "Termination" }));
    assert.equal(verdicts[1], "All invariants hold");
  },
]);

guide("splitting", [
  allCommit,
  ({ ring }) => assertNodes(ring, "n2 n3 n4", /T0 aborted$/),
  ({ ring, past }) => {
    assert.equal(past.list("n", { k: "send", y: "Vote(Yes)" }), "1,2,3,4");
    assert.equal(past.list("p", { k: "send", n: "1", y: "PreCommit" }), "1,2,3,4");
    assertNodes(ring, "n1 n2", /T0 pre-committed/);
    assertNodes(ring, "n3 n4", /T0 prepared/);
    assert.equal(past.list("p", { k: "drop", y: "PreCommit" }), "3,4");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1 n2", /T0 committed/);
    assertNodes(ring, "n3 n4", /T0 prepared/);
    assert.equal(past.list("p", { k: "send", n: "1", y: "Query" }), "2,3,4");
    assert.equal(past.list("n", { k: "deliver", p: "1", y: "Query" }), "2");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n1 n2", /T0 committed/);
    assertNodes(ring, "n3", /T0 aborted/);
    assert.equal(past.list("n", { k: "deliver", p: "3", y: "Query" }), "4");
    assert.match(past.all({ k: "violation", y: "Atomicity" })[0].b.detail, /transaction 0 is split/);
  },
  ({ otherPast, verdicts }) => {
    const outcomes = { k: "disk_write", y: /^Done/ };
    assert.deepEqual([otherPast.list("n", outcomes), otherPast.list("y", outcomes)], ["1,2,3,4", "Done(Commit)"]);
    assert.ok(otherPast.all(outcomes).every((event) => event.t > 2.385 * SECOND));
    assert.equal(verdicts[1], "All invariants hold");
  },
]);

/** The digests that a node has named for slot 4 of view 0 in this kind of message. */
function digestsOfSlot4(past, n, type) {
  const text = new RegExp(`\\b${type} \\{ view: 0, slot: #4,.*?digest: (\\w+)`);
  return [...new Set(past.all({ k: "send", n, text }).map((event) => text.exec(event.b.text)[1]))];
}

guide("byzantine", [
  milkIsWritten,
  ({ ring, rows, past, whole }) => {
    assert.deepEqual([rows.n1a["slot 4"], rows.n1b["slot 4"]].map(content), ["put cart=eggs", "put cart=milk"]);
    assertNodes(ring, "n1a n1b", /^Byzantine, primary · view 0/);
    assert.deepEqual([N1A, N1B].map((n) => whole.list("p", { k: "send", n })), ["4", "3"]);
    assert.equal(new Set([N1A, N1B].flatMap((n) => digestsOfSlot4(past, n, "PrePrepare"))).size, 2);
  },
  ({ rows, colours, past, whole }) => {
    assert.deepEqual([rows.n3["slot 4"], rows.n4["slot 4"]].map(content), ["put cart=milk", "put cart=eggs"]);
    assert.notEqual(colours["0 put cart=milk"], colours["0 put cart=eggs"]);
    assert.equal(Object.keys(colours).filter((text) => text.includes("open session")).length, 4, "batches with the same words show their digests");
    assert.equal(new Set(["3", "4"].flatMap((n) => digestsOfSlot4(past, n, "Prepare"))).size, 2);
    assert.deepEqual(digestsOfSlot4(whole, "2", "Prepare"), []);
    assert.ok(!whole.has({ k: "send", text: /Commit \{ view: 0, slot: #4,/ }));
  },
  ({ past }) => {
    assert.ok(!past.has({ k: "apply" }));
    assert.equal(past.since(1).list("n", { k: "send", n: /^\d$/, text: /body: ViewChange/ }), "2,3,4");
  },
  ({ ring, past }) => {
    assertNodes(ring, "n2", /^primary · view 1/);
    assert.equal(past.list("p", { k: "send", n: "2", text: /body: NewView/ }), "3,4");
  },
  ({ ring, rows, chips, verdicts }) => {
    assert.deepEqual(chips, ["n3: put cart=milk → ok", "n4: put cart=eggs → ok"]);
    assert.equal(rows.n2["slot 2"], "put cart=milk; put cart=eggs, view 1, committed");
    assertSameLogs(rows, "n2 n3 n4");
    assertNodes(ring, "n2 n3 n4", /view 1, applied 5$/);
    assert.deepEqual(verdicts, ["All invariants hold"]);
  },
]);

const blocks = (past, y) => past.all({ k: "x.block", y }).map(({ n, b }) => [n, b.height, b.holds].join(" ").trim());

guide("double-spend", [
  ({ ring }) => assertNodes(ring, "n1 n2 n3 n4", /height 2/),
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
