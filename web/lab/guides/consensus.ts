// The guides to the protocols that keep a replicated log.

import { NETWORK, type Guide } from "./guide";

export const WRITE: Guide = {
  name: "write",
  title: "One write",
  flags: {
    protocol: "raft", seed: "1", nodes: "3", baseline: "", scripted: "",
    faults: [
      "net delay=20ms",
      "at 2s for 0s write n1",
      "at 3s for 0s write n1",
    ].join(";"),
  },
  steps: [
    {
      title: "Three copies of one log",
      text: "Three servers, the nodes, keep the same data by carrying out the same commands in the same order. That list of commands is the log, and the table below has one row for each node. The nodes have elected n1 as their leader. Every log has two conf entries, which name the members, and then the write cart=milk.",
      at: 2.95,
      span: 0.2,
      hide: ["background"],
    },
    {
      title: "A client sends a write",
      text: "A client asks n1 to put cart=eggs. n1 adds the command to the end of its own log, and sends it to both followers in a message called Append. The new cell is dashed, because the write is not committed yet. The client is still waiting.",
      at: 3.012,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "The followers store it",
      text: "n2 and n3 add the command to their logs, write it to their disks, and answer with Appended. All three logs now hold it, but no node knows that yet.",
      at: 3.032,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "A majority has it, so it is committed",
      text: "The answers reach n1. One would have been enough, because two of three nodes are a majority: any later leader will have this write. n1 fills the cell, carries out the command, and tells the client ok, one round trip after the request.",
      at: 3.046,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "The followers learn that it is committed",
      text: "n1 tells n2 and n3 with Commit, and they carry out the command too. The client did not have to wait for that. All three copies are equal again.",
      at: 3.07,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "Now you",
      text: "Click a node in the picture on the left, and choose Write, Read, or Time out, which makes its timer fire now. Or click a message on its way, and choose Drop message. The run goes on from there with your change, and the browser's Back button undoes it.",
      at: 3.5,
      span: 0.6,
    },
  ],
};

export const ELECTION: Guide = {
  name: "election",
  title: "Raft election",
  flags: { protocol: "raft", seed: "1", nodes: "5", baseline: "", clients: "1", faults: `${NETWORK};at 3s for 3s crash leader` },
  steps: [
    {
      title: "Five nodes, one leader",
      text: "This is the Raft code that the server runs, on a simulated network. n1 leads term 1: it copies each write to the followers and sends them heartbeats. The ring shows one moment. In the diagram time runs to the right, and each arrow is a message.",
      at: 2.955,
      span: 0.4,
    },
    {
      title: "The leader crashes",
      text: "At 3 s n1 crashes, and the heartbeats stop. Nobody is told: each follower waits for its own random timeout, which the arc inside it counts down. Meanwhile no write succeeds.",
      at: 3.9,
      span: 1.8,
    },
    {
      title: "n4 times out first",
      text: "Before it starts an election, n4 asks whether it could win one. This pre-vote changes no term, so a node that has merely lost its own connection cannot disturb a healthy leader. n2, n3 and n5 say yes.",
      at: 4.202,
      span: 0.2,
    },
    {
      title: "The election",
      text: "n4 becomes a candidate in term 2 and asks for real votes. A node votes once in a term, and only for a log at least as up to date as its own. The request to n1 is lost, but three of five votes are enough.",
      at: 4.236,
      span: 0.2,
    },
    {
      title: "A new leader",
      text: "n4 leads term 2, about 1.2 s after the crash, and the client's next write succeeds. Click any arrow to see its content and the events that caused it.",
      at: 4.33,
      span: 0.3,
    },
    {
      title: "The old leader returns",
      text: "n1 restarts at 6 s, hears of term 2, and catches up as a follower. Now break something yourself: click a node in the ring and crash it.",
      at: 6.2,
      span: 0.5,
    },
  ],
};

export const PARTITION: Guide = {
  name: "partition",
  title: "Minority partition",
  flags: { protocol: "raft", seed: "1", nodes: "5", baseline: "", clients: "2", faults: `${NETWORK};at 3s for 4s cut n1,n2|n3,n4,n5` },
  steps: [
    {
      title: "The leader is cut off with one follower",
      text: "At 3 s the network splits into n1 and n2 on one side, and n3, n4 and n5 on the other. n1 still believes that it leads, but its messages reach only n2. Two of five are no majority, so it commits nothing more.",
      at: 3.5,
      span: 1,
    },
    {
      title: "The leader steps down",
      text: "Having heard from no majority for an election timeout, n1 steps down. For a moment neither side has a leader.",
      at: 4.05,
      span: 1,
    },
    {
      title: "The majority goes on",
      text: "n3, n4 and n5 elect n4 for term 2 and accept writes again. Their count of applied entries grows, while n1 and n2 stay at 36.",
      at: 4.6,
      span: 0.8,
    },
    {
      title: "The minority cannot elect anybody",
      text: "The write that a client sent to n1 has been refused. n1 and n2 ask for pre-votes, but reach only each other, so they stay in term 1.",
      at: 5.42,
      span: 0.6,
      hide: ["request", "reply"],
    },
    {
      title: "The network heals",
      text: "At 7 s the partition ends. n1 and n2 follow n4 and catch up, without another election. The simulator has checked that the clients' whole history is linearizable.",
      at: 7.25,
      span: 0.6,
    },
  ],
};

export const PAXOS: Guide = {
  name: "paxos",
  title: "Paxos",
  flags: { protocol: "multipaxos", seed: "1", nodes: "3", baseline: "", clients: "1", faults: `${NETWORK};at 2900ms for 100ms cut n1>n2;at 2925ms for 3s crash n1` },
  steps: [
    {
      title: "Phase 2: one round trip for each value",
      text: "n1 holds ballot 1, so it only has to ask the others to accept each value. Its request for slot 20 reaches n3, but the copy for n2 is lost. Two of three have accepted: the value is chosen, although no node knows that yet.",
      at: 2.923,
      span: 0.15,
    },
    {
      title: "The proposer crashes",
      text: "n1 crashes before n3's answer arrives. Look at the logs: n3 holds slot 20 and n2 does not. But n2's election timer will run out first.",
      at: 3.9,
      span: 1.6,
    },
    {
      title: "Phase 1: Prepare",
      text: "n2 has checked that a majority would support it, and sends Prepare for ballot 2. That one message covers all slots from 20 on. Raft would refuse this candidate, because its log is behind.",
      at: 4.188,
      span: 0.12,
    },
    {
      title: "A promise reports what was accepted",
      text: "n3 promises to accept nothing below ballot 2, and reports the value that it accepted for slot 20 in ballot 1. Any two majorities share a node, so a new proposer always hears of a chosen value.",
      at: 4.204,
      span: 0.12,
    },
    {
      title: "The same value in a higher ballot",
      text: "n2 leads, but may not choose freely: it must propose the reported value again. Slot 20 now has ballot 2 at n2 and ballot 1 at n3, with the same content.",
      at: 4.22,
      span: 0.12,
    },
    {
      title: "Back to phase 2",
      text: "n3 has accepted, and both know that slot 20 is committed. New writes follow in ballot 2, without another Prepare. That is the Multi in Multi-Paxos.",
      at: 4.35,
      span: 0.3,
    },
  ],
};

export const ZAB: Guide = {
  name: "zab",
  title: "ZAB",
  flags: { protocol: "zab", seed: "1", nodes: "3", baseline: "", clients: "1", faults: `${NETWORK};at 2830ms for 200ms cut n3>n2;at 2925ms for 100ms cut n3>n1;at 3s for 2s crash n3` },
  steps: [
    {
      title: "Three different logs",
      text: "ZAB is ZooKeeper's protocol. n3 led epoch 1 while its links failed one after the other, and has now crashed. Slot 30 is committed, but n2 lacks it. Slot 31 reached nobody else.",
      at: 3.02,
      span: 0.35,
    },
    {
      title: "Election: the best history wins",
      text: "n2 times out first, but that gives it no advantage. Each vote carries its sender's last zxid, which is an epoch and a slot. n1's is the greater one, so both vote for n1.",
      at: 4.19,
      span: 0.12,
    },
    {
      title: "Discovery",
      text: "n1 has waited briefly for a better vote, and proposes epoch 2 with NewEpoch. n2 accepts it, which shuts out the old leader, and reports its history in AckEpoch.",
      at: 4.32,
      span: 0.25,
    },
    {
      title: "Synchronisation",
      text: "n1 leads, and first makes n2's log equal to its own. n2 receives slot 30, which keeps its epoch 1. Nothing new is committed until a majority holds this history.",
      at: 4.378,
      span: 0.15,
    },
    {
      title: "Broadcast",
      text: "Writes succeed again, and n1 has committed its own slot 31 in epoch 2. The disk of n3 still holds another slot 31, from epoch 1.",
      at: 4.66,
      span: 0.4,
    },
    {
      title: "The old leader's tail is cut off",
      text: "n3 restarts and follows n1. Its slot 31 was never committed, so it is truncated and replaced. All three logs agree again.",
      at: 5.075,
      span: 0.2,
    },
  ],
};

export const VIEWSTAMPED: Guide = {
  name: "vsr",
  title: "Viewstamped",
  flags: { protocol: "vsr", seed: "1", nodes: "3", baseline: "", clients: "1", faults: `${NETWORK};at 2500ms for 600ms cut n1>n2;at 3s for 3s crash n1` },
  steps: [
    {
      title: "A backup falls behind",
      text: "In Viewstamped Replication, n1 is the primary of view 1. Its messages to n2 have been lost since 2.5 s, so n2's log ends at slot 16. n1 and n3 are a majority, and have committed up to slot 20.",
      at: 2.98,
      span: 0.8,
    },
    {
      title: "One timeout changes no view",
      text: "n1 has crashed. n2 times out and sends StartViewChange, but n3 heard the primary less than a second ago and does not agree. Both stay in view 1.",
      at: 3.8,
      span: 1.3,
    },
    {
      title: "The next primary is known in advance",
      text: "Now n3 times out, and n2 agrees. Nobody votes on who leads: primaries take turns, and view 2 belongs to n2, although its log is the shortest. n3 enters the view, and says in DoViewChange how far its log goes.",
      at: 4.045,
      span: 0.12,
    },
    {
      title: "The new primary fetches the best log",
      text: "n2 compares the logs of a majority, one of which must hold every committed entry. It asks n3 for slots 17 to 20 with GetState, and NewState is on its way.",
      at: 4.076,
      span: 0.12,
    },
    {
      title: "View 2 starts",
      text: "n2 has the whole log and is the primary. Writes succeed again. Raft moves leadership to a node that has the log; Viewstamped Replication moves the log to the next leader.",
      at: 4.23,
      span: 0.35,
    },
  ],
};
