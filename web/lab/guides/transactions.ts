// The guides to changes that span several services.

import type { Guide } from "./guide";

export const BLOCKING: Guide = {
  name: "blocking",
  title: "2PC blocks",
  flags: {
    protocol: "2pc-classic", seed: "1", nodes: "4", scripted: "",
    faults: [
      "net delay=20ms",
      "at 300ms for 0s write n1",
      "at 350ms for 3600s crash n1",
    ].join(";"),
  },
  versus: "2pc",
  steps: [
    {
      title: "Everybody votes yes",
      text: "Two kinds of two-phase commit run the same transaction, T0, under the same faults. In both, the coordinator n1 has sent Prepare, and all four nodes have prepared and voted yes. From here on none of them may decide alone.",
      at: 0.348,
      span: 0.14,
      focus: { messages: ["Vote(Yes)"], items: ["T0: Prepared"] },
      versusFocus: { messages: ["Vote(Yes)"], items: ["T0: Prepared"] },
    },
    {
      title: "The coordinator crashes",
      text: "n1 crashes for good before the votes reach it, so it has decided nothing. The participants cannot know that. In both runs n2, n3 and n4 stay prepared.",
      at: 0.4,
      span: 0.16,
      focus: { nodes: ["n1"], items: ["T0: Prepared"] },
      versusFocus: { nodes: ["n1"], items: ["T0: Prepared"] },
    },
    {
      title: "A replicated coordinator takes over",
      text: "2pc, which the server uses, keeps the coordinator's records in a replicated store. n2 has taken over, found T0 undecided and aborted it, so n2, n3 and n4 are free again. In 2pc-classic, n1 is the only coordinator, and the three keep asking it for the outcome.",
      at: 0.72,
      span: 0.4,
      focus: { messages: ["Inquire"], items: ["T0 → waiting"] },
      versusFocus: { nodes: ["n2", "n3", "n4"], messages: ["Finish(Abort)"], items: ["Done(Abort)", "T0 → aborted"] },
    },
    {
      title: "Blocked for as long as n1 is down",
      text: "Half a minute later T0 is still prepared in 2pc-classic, although three of four nodes run. In a database it would hold its locks all that time, and the simulator reports a violation of Termination. 2pc passed that check long ago, and then had n1 restarted.",
      at: 34,
      span: 1.5,
      focus: { nodes: ["n2", "n3", "n4"], items: ["T0 → waiting"] },
      versusFocus: { items: ["aborted"] },
    },
  ],
};

export const SPLITTING: Guide = {
  name: "splitting",
  title: "3PC splits",
  flags: {
    protocol: "3pc-classic", seed: "1", nodes: "4", scripted: "",
    faults: [
      "net delay=20ms",
      "at 300ms for 0s write n1",
      "at 385ms for 2s cut n1,n2|n3,n4",
    ].join(";"),
  },
  versus: "3pc",
  steps: [
    {
      title: "A third phase, so that nobody blocks",
      text: "Three-phase commit announces the outcome before it commits. All four nodes have voted yes on T0, and n1 has just sent PreCommit. In 3pc-classic, participants that lose the coordinator commit if one of them has seen PreCommit, and abort otherwise.",
      at: 0.383,
      span: 0.1,
      focus: { nodes: ["n1"], messages: ["PreCommit"] },
    },
    {
      title: "A partition catches PreCommit on its way",
      text: "The network splits down the middle. n1 and n2 receive PreCommit; the copies for n3 and n4 are lost.",
      at: 0.42,
      span: 0.08,
      focus: { nodes: ["n1", "n2"], messages: ["PreCommit"], items: ["PreCommitted"] },
    },
    {
      title: "One side commits",
      text: "n1 times out and asks everybody with Query, but reaches only n2. Both have seen PreCommit, so in 3pc-classic they commit T0.",
      at: 0.85,
      span: 0.45,
      focus: { nodes: ["n1", "n2"], messages: ["n1>n2 Query"], items: ["Done(Commit)"] },
    },
    {
      title: "The other side aborts",
      text: "n3 has asked too, and reached only n4. Neither has seen PreCommit, so n3 aborts T0. One transaction now has two outcomes, which violates Atomicity and ends the run. A timeout cannot tell a crashed node from an unreachable one.",
      at: 0.939,
      span: 0.5,
      focus: { nodes: ["n3"], messages: ["n3>n4 Query"], items: ["Done("] },
    },
    {
      title: "With a quorum there is no split",
      text: "3pc, which the server uses, decides only with a majority. Neither half had one, so both waited. After the partition has ended, all four nodes commit T0.",
      at: 2.74,
      span: 0.55,
      focus: {},
      versusFocus: { nodes: ["n1", "n2", "n3", "n4"], items: ["Done(Commit)", "T0 → committed"] },
    },
  ],
};

export const SAGA: Guide = {
  name: "saga",
  title: "Saga",
  flags: {
    protocol: "saga", seed: "1", nodes: "4", scripted: "",
    faults: [
      "net delay=20ms",
      "at 500ms for 0s saga n1",
      "at 2s for 0s saga n1 refuse=n4",
      "at 2200ms for 100ms drop n3>n1",
    ].join(";"),
  },
  steps: [
    {
      title: "A trip in three steps",
      text: "A saga changes several services without holding locks in them. The coordinator, n1, books a flight, a hotel and a car, one after the other, and records each answer before it goes on. Each service commits its own step at once. Saga S1 has succeeded.",
      at: 0.65,
      span: 0.22,
      focus: { messages: ["Action"], items: ["S1"] },
    },
    {
      title: "The last step is refused",
      text: "For S2, the flight and the hotel are booked, but there is no car. Unlike in two-phase commit, the first two steps cannot be aborted: they are committed, and others can already see them.",
      at: 2.115,
      span: 0.2,
      focus: { nodes: ["n4"], messages: ["Failure"], items: ["S2: refused"] },
    },
    {
      title: "Compensation, in reverse order",
      text: "n1 records that S2 must be undone, and calls each step's compensation, the last step first. The car service has nothing to undo. The hotel cancels its booking.",
      at: 2.2,
      span: 0.25,
      focus: { nodes: ["n3"], messages: ["Compensate"], items: ["S2: cancelled", "S2: nothing to undo"] },
    },
    {
      title: "An answer is lost",
      text: "The hotel's answer never arrives, and the call times out after a second. n1 cannot know whether the booking was cancelled. It may neither give up nor skip the step, so it sets a timer to call again. The flight is still booked.",
      at: 3.3,
      span: 1.65,
      focus: { nodes: ["n2"], messages: ["n3>n1 Success"], items: ["timer S2"] },
    },
    {
      title: "The same call again",
      text: "The hotel gets the compensation a second time. It has recorded the first, so it changes nothing and answers as before. Every step of a saga must be safe to repeat.",
      at: 4.2,
      span: 0.2,
      focus: { nodes: ["n3"], messages: ["Compensate"], items: ["S2: repeat ignored"] },
    },
    {
      title: "All or nothing, in the end",
      text: "The flight is cancelled too, and n1 records S2 as rolled back. Every step is undone, but for two seconds a part of the trip was visible. A saga is atomic in the end, and never isolated.",
      at: 4.28,
      span: 0.25,
      focus: { nodes: ["n2"], items: ["S2: rolled back", "n2 S2: cancelled"] },
    },
  ],
};
