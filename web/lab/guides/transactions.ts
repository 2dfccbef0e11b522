// The guides to changes that span several services.

import { NETWORK, type Guide } from "./guide";

export const BLOCKING: Guide = {
  name: "blocking",
  title: "2PC blocks",
  flags: { protocol: "2pc-classic", seed: "1", nodes: "4", faults: `${NETWORK};at 315ms for 3600s crash n1` },
  versus: "2pc",
  steps: [
    {
      title: "Everybody votes yes",
      text: "Two kinds of two-phase commit run under the same faults. In 2pc-classic, n1 is the only coordinator. For transaction T2 all four nodes have prepared and voted yes. From here on none of them may decide alone.",
      at: 0.31,
      span: 0.16,
    },
    {
      title: "The coordinator crashes",
      text: "n1 crashes for good before it decides. The participants cannot know that it had not, so n2, n3 and n4 stay prepared and keep asking it for the outcome.",
      at: 0.7,
      span: 0.7,
    },
    {
      title: "A replicated coordinator takes over",
      text: "2pc, which the server uses, keeps the coordinator's records in a replicated store. There the same transaction is numbered T1. n2 has taken over, found it undecided and aborted it. In 2pc-classic the three still wait.",
      at: 0.75,
      span: 0.5,
    },
    {
      title: "Blocked for as long as n1 is down",
      text: "Half a minute later T2 is still prepared in 2pc-classic, although three of four nodes run. In a database it would hold its locks all that time. The simulator reports a violation of Termination; 2pc has none.",
      at: 34,
      span: 1.5,
    },
  ],
};

export const SPLITTING: Guide = {
  name: "splitting",
  title: "3PC splits",
  flags: { protocol: "3pc-classic", seed: "1", nodes: "4", faults: `${NETWORK};at 335ms for 2s cut n1,n2|n3,n4` },
  versus: "3pc",
  steps: [
    {
      title: "A third phase, so that nobody blocks",
      text: "Three-phase commit announces the outcome before it commits. All four nodes have voted yes on T2, and n1 has just sent PreCommit. In 3pc-classic, participants that lose the coordinator commit if one of them has seen PreCommit, and abort otherwise.",
      at: 0.334,
      span: 0.16,
    },
    {
      title: "A partition catches PreCommit on its way",
      text: "The network splits down the middle. n1 and n2 receive PreCommit; the copies for n3 and n4 are lost.",
      at: 0.37,
      span: 0.16,
    },
    {
      title: "One side aborts",
      text: "n3 and n4 time out and ask everybody, but reach only each other. Neither has seen PreCommit, so in 3pc-classic they abort T2.",
      at: 0.72,
      span: 0.6,
    },
    {
      title: "The other side commits",
      text: "n1 times out too, and has seen PreCommit, so it commits T2. One transaction now has two outcomes, which violates Atomicity and ends the run. A timeout cannot tell a crashed node from an unreachable one.",
      at: 0.853,
      span: 0.8,
    },
    {
      title: "With a quorum there is no split",
      text: "3pc, which the server uses, decides only with a majority. Neither half had one, so both waited. After the partition has ended, all four nodes commit T2.",
      at: 2.65,
      span: 3.4,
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
    },
    {
      title: "The last step is refused",
      text: "For S2, the flight and the hotel are booked, but there is no car. Unlike in two-phase commit, the first two steps cannot be aborted: they are committed, and others can already see them.",
      at: 2.115,
      span: 0.2,
    },
    {
      title: "Compensation, in reverse order",
      text: "n1 records that S2 must be undone, and calls each step's compensation, the last step first. The car service has nothing to undo. The hotel cancels its booking.",
      at: 2.2,
      span: 0.25,
    },
    {
      title: "An answer is lost",
      text: "The hotel's answer never arrives, and the call times out after a second. n1 cannot know whether the booking was cancelled. It may neither give up nor skip the step, so it sets a timer to call again. The flight is still booked.",
      at: 3.3,
      span: 2.2,
    },
    {
      title: "The same call again",
      text: "The hotel gets the compensation a second time. It has recorded the first, so it changes nothing and answers as before. Every step of a saga must be safe to repeat.",
      at: 4.2,
      span: 0.2,
    },
    {
      title: "All or nothing, in the end",
      text: "The flight is cancelled too, and n1 records S2 as rolled back. Every step is undone, but for two seconds a part of the trip was visible. A saga is atomic in the end, and never isolated.",
      at: 4.28,
      span: 0.25,
    },
  ],
};
