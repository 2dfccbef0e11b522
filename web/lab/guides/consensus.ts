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
      focus: { nodes: ["n1"], items: ["put cart=milk"] },
    },
    {
      title: "A client sends a write",
      text: "A client asks n1 to put cart=eggs. n1 adds the command to the end of its own log, and sends it to both followers in a message called Append. The new cell is dashed, because the write is not committed yet. The client is still waiting.",
      at: 3.012,
      span: 0.12,
      hide: ["background"],
      focus: { nodes: ["n1"], messages: ["Append"], items: ["put cart=eggs"] },
    },
    {
      title: "The followers store it",
      text: "n2 and n3 add the command to their logs, write it to their disks, and answer with Appended. All three logs now hold it, but no node knows that yet.",
      at: 3.032,
      span: 0.12,
      hide: ["background"],
      focus: { nodes: ["n2", "n3"], messages: ["Appended"], items: ["n2 slot 4", "n3 slot 4"] },
    },
    {
      title: "A majority has it, so it is committed",
      text: "The answers reach n1. One would have been enough, because two of three nodes are a majority: any later leader will have this write. n1 fills the cell, carries out the command, and tells the client ok, one round trip after the request.",
      at: 3.046,
      span: 0.12,
      hide: ["background"],
      focus: { nodes: ["n1"], items: ["n1 slot 4", "put cart=eggs → ok"] },
    },
    {
      title: "The followers learn that it is committed",
      text: "n1 tells n2 and n3 with Commit, and they carry out the command too. The client did not have to wait for that. All three copies are equal again.",
      at: 3.07,
      span: 0.12,
      hide: ["background"],
      focus: { messages: ["Commit"], items: ["n2 slot 4", "n3 slot 4"] },
    },
    {
      title: "Now you",
      text: "Click a node in the picture on the left, and choose Write, Read, or Time out, which makes its timer fire now. Or click a message on its way, and choose Drop message. The run goes on from there with your change, and the browser's Back button undoes it.",
      at: 3.5,
      span: 0.6,
      focus: { nodes: ["n1", "n2", "n3"] },
    },
  ],
};

export const ELECTION: Guide = {
  name: "election",
  title: "Raft election",
  flags: {
    protocol: "raft", seed: "1", nodes: "5", baseline: "", scripted: "",
    faults: [
      NETWORK,
      "at 2850ms for 0s write n1",
      "at 3s for 3s crash leader",
      "at 4400ms for 0s write n4",
    ].join(";"),
  },
  steps: [
    {
      title: "Five nodes, one leader",
      text: "This is the Raft code that the server runs, on a simulated network. n1 leads term 1: it sends the followers heartbeats, and has copied the write cart=milk to them. The ring shows one moment. In the diagram time runs to the right, and each arrow is a message.",
      at: 2.955,
      span: 0.4,
      focus: { nodes: ["n1"], messages: ["Append"], items: ["put cart=milk"] },
    },
    {
      title: "The leader crashes",
      text: "At 3 s n1 crashes, and the heartbeats stop. Nobody is told: each follower waits for its own random timeout, which the arc inside it counts down. Until one runs out, no write can succeed.",
      at: 3.9,
      span: 1.8,
      focus: { nodes: ["n1"], items: ["timer election"] },
    },
    {
      title: "n4 times out first",
      text: "Before it starts an election, n4 asks whether it could win one. This pre-vote changes no term, so a node that has merely lost its own connection cannot disturb a healthy leader. n2, n3 and n5 say yes.",
      at: 4.14,
      span: 0.12,
      focus: { nodes: ["n4"], messages: ["RequestVote (pre)", "Vote (pre)"] },
    },
    {
      title: "The election",
      text: "n4 becomes a candidate in term 2 and asks for real votes. A node votes once in a term, and only for a log at least as up to date as its own. The request to n1 is lost, but three of five votes are enough.",
      at: 4.172,
      span: 0.12,
      focus: { nodes: ["n4"], messages: ["RequestVote", "Vote"] },
    },
    {
      title: "A new leader",
      text: "n4 leads term 2, about 1.2 s after the crash. It begins with an empty entry, noop, and then the write cart=eggs succeeds. Click any arrow to see its content and the events that caused it.",
      at: 4.46,
      span: 0.52,
      hide: ["background"],
      focus: { nodes: ["n4"], items: ["put cart=eggs"] },
    },
    {
      title: "The old leader returns",
      text: "n1 restarts at 6 s, hears of term 2, and receives the two entries that it has missed. Now break something yourself: click a node in the ring and crash it.",
      at: 6.2,
      span: 0.35,
      focus: { nodes: ["n1"], messages: ["n4>n1 Append"], items: ["n1 slot 4", "n1 slot 5"] },
    },
  ],
};

export const PARTITION: Guide = {
  name: "partition",
  title: "Minority partition",
  flags: {
    protocol: "raft", seed: "1", nodes: "5", baseline: "", scripted: "",
    faults: [
      NETWORK,
      "at 2500ms for 0s write n1",
      "at 3s for 4s cut n1,n2|n3,n4,n5",
      "at 3200ms for 0s write n1",
      "at 4500ms for 0s write n4",
    ].join(";"),
  },
  steps: [
    {
      title: "The leader is cut off with one follower",
      text: "At 3 s the network splits into n1 and n2 on one side, and n3, n4 and n5 on the other. n1 still believes that it leads, and takes the write cart=eggs, but its messages reach only n2. Two of five are no majority, so the write is not committed.",
      at: 3.27,
      span: 0.45,
      hide: ["background"],
      focus: { nodes: ["n1", "n2"], messages: ["Append"], items: ["put cart=eggs"] },
    },
    {
      title: "The leader steps down",
      text: "Having heard from no majority for an election timeout, n1 steps down. For a moment neither side has a leader.",
      at: 4.05,
      span: 1.6,
      focus: { nodes: ["n1"] },
    },
    {
      title: "The majority goes on",
      text: "n3, n4 and n5 elect n4 for term 2, and commit the write cart=tea. In slot 4 they have the empty entry that begins n4's term, where n1 and n2 still hold eggs.",
      at: 4.6,
      span: 0.75,
      hide: ["background"],
      focus: { nodes: ["n4"], items: ["put cart=tea"] },
    },
    {
      title: "The minority cannot elect anybody",
      text: "The write of eggs has timed out, so its client cannot know whether it will take effect. n1 and n2 ask for pre-votes, but reach only each other, so they stay in term 1.",
      at: 5.42,
      span: 0.35,
      hide: ["background"],
      focus: { nodes: ["n1", "n2"], messages: ["RequestVote (pre)", "Vote (pre)"], items: ["put cart=eggs → no answer"] },
    },
    {
      title: "The network heals",
      text: "At 7 s the partition ends, and n1 and n2 follow n4 without another election. eggs was never committed, so n4's entries replace it. The simulator has checked that the clients' whole history is linearizable.",
      at: 7.25,
      span: 0.45,
      hide: ["background"],
      focus: { nodes: ["n1", "n2"], messages: ["Append"], items: ["n1 slot 4", "n2 slot 4", "n1 slot 5", "n2 slot 5"] },
    },
  ],
};

export const PAXOS: Guide = {
  name: "paxos",
  title: "Paxos",
  flags: {
    protocol: "multipaxos", seed: "1", nodes: "3", baseline: "", scripted: "",
    faults: [
      "net delay=20ms",
      "at 2s for 0s write n1",
      "at 2990ms for 100ms cut n1>n2",
      "at 3s for 0s write n1",
      "at 3030ms for 3s crash n1",
      "at 5s for 0s write n2",
    ].join(";"),
  },
  steps: [
    {
      title: "Phase 2: one round trip for each value",
      text: "n1 is the proposer of ballot 1, so it only has to ask the acceptors to accept each value, and is one of them itself. Its Accept for cart=eggs in slot 4 reaches n3, but the copy for n2 is lost. Two of three have accepted: the value is chosen, although no node knows that yet.",
      at: 3.028,
      span: 0.1,
      hide: ["background"],
      focus: { nodes: ["n1", "n3"], messages: ["Accept"], items: ["put cart=eggs"] },
    },
    {
      title: "The proposer crashes",
      text: "n1 crashes before n3's answer arrives. Look at the logs: n3 holds eggs and n2 does not. But n2's election timer will run out first.",
      at: 3.9,
      span: 1.6,
      focus: { nodes: ["n1"], items: ["n3 slot 4", "n2 timer election"] },
    },
    {
      title: "Phase 1: Prepare",
      text: "n2 has checked that a majority would support it, and sends Prepare for ballot 2. That one message covers all slots from 4 on. Raft would refuse this candidate, because its log is behind.",
      at: 4.322,
      span: 0.12,
      focus: { nodes: ["n2"], messages: ["Prepare"] },
    },
    {
      title: "A promise reports what was accepted",
      text: "n3 promises to accept nothing below ballot 2, and reports that it accepted eggs for slot 4 in ballot 1. Any two majorities share a node, so a new proposer always hears of a chosen value.",
      at: 4.342,
      span: 0.12,
      focus: { nodes: ["n3"], messages: ["Promise"], items: ["n3 slot 4"] },
    },
    {
      title: "The same value in a higher ballot",
      text: "n2 is the proposer, but may not choose freely: it must propose the reported value again. Slot 4 now has ballot 2 at n2 and ballot 1 at n3, with eggs in both.",
      at: 4.362,
      span: 0.15,
      focus: { nodes: ["n2"], messages: ["Accept"], items: ["n2 slot 4", "n3 slot 4"] },
    },
    {
      title: "Back to phase 2",
      text: "n3 has accepted, and both know that eggs is chosen. The next write, cart=tea, needs only Accept and Accepted in ballot 2, without another Prepare. That is the Multi in Multi-Paxos.",
      at: 5.07,
      span: 0.15,
      hide: ["background"],
      focus: { messages: ["Accept", "Accepted"], items: ["put cart=tea"] },
    },
  ],
};

export const ZAB: Guide = {
  name: "zab",
  title: "ZAB",
  flags: {
    protocol: "zab", seed: "1", nodes: "3", baseline: "", scripted: "",
    faults: [
      "net delay=20ms",
      "at 2500ms for 0s write n3",
      "at 2750ms for 300ms cut n3>n2",
      "at 2800ms for 0s write n3",
      "at 2925ms for 100ms cut n3>n1",
      "at 2950ms for 0s write n3",
      "at 3s for 2s crash n3",
      "at 4620ms for 0s write n1",
    ].join(";"),
  },
  steps: [
    {
      title: "Three different logs",
      text: "ZAB is ZooKeeper's protocol. n3 led epoch 1 while its links failed one after the other, and has now crashed. The write cart=eggs is committed, but n2 lacks it. The Proposal for cart=tea reached nobody.",
      at: 3.02,
      span: 0.35,
      hide: ["background"],
      focus: { messages: ["Proposal"], items: ["put cart=eggs", "put cart=tea"] },
    },
    {
      title: "Election: the best history wins",
      text: "n2 times out and starts looking first, but that gives it no advantage. Each Notification carries a vote and its sender's last zxid, which is an epoch and a slot. n1 has eggs, so its zxid is the greater one, and both vote for n1.",
      at: 4.13,
      span: 0.12,
      focus: { nodes: ["n1"], messages: ["Notification"], items: ["n1 slot 4"] },
    },
    {
      title: "Discovery",
      text: "n1 has waited briefly for a better vote, and proposes epoch 2 with NewEpoch. n2 accepts it, which shuts out the old leader, and reports its history in AckEpoch.",
      at: 4.262,
      span: 0.14,
      focus: { nodes: ["n1"], messages: ["NewEpoch", "AckEpoch"] },
    },
    {
      title: "Synchronisation",
      text: "n1 leads, and first makes n2's log equal to its own with NewLeader. n2 answers that it lacks a slot, and receives eggs, which keeps its epoch 1. Nothing new is committed until a majority holds this history.",
      at: 4.34,
      span: 0.15,
      focus: { nodes: ["n2"], messages: ["n1>n2 NewLeader"], items: ["n2 slot 4"] },
    },
    {
      title: "Broadcast",
      text: "Writes succeed again, each with Proposal, Ack and Commit. n1 has committed cart=rice in slot 5 of epoch 2. The disk of n3 still holds another slot 5, from epoch 1: tea.",
      at: 4.69,
      span: 0.15,
      hide: ["background"],
      focus: { messages: ["Proposal", "Ack", "Commit"], items: ["slot 5"] },
    },
    {
      title: "The old leader's tail is cut off",
      text: "n3 restarts and follows n1. Its tea was never committed, so it is truncated, and rice takes its place. All three logs agree again.",
      at: 5.09,
      span: 0.2,
      hide: ["background"],
      focus: { nodes: ["n3"], messages: ["n1>n3 Proposal"], items: ["n3 slot 5"] },
    },
  ],
};

export const VIEWSTAMPED: Guide = {
  name: "vsr",
  title: "Viewstamped",
  flags: {
    protocol: "vsr", seed: "1", nodes: "3", baseline: "", scripted: "",
    faults: [
      "net delay=20ms",
      "at 2s for 0s write n1",
      "at 2500ms for 600ms cut n1>n2",
      "at 2800ms for 0s write n1",
      "at 3s for 3s crash n1",
      "at 4500ms for 0s write n2",
    ].join(";"),
  },
  steps: [
    {
      title: "A backup falls behind",
      text: "In Viewstamped Replication, n1 is the primary of view 1. Its messages to n2 have been lost since 2.5 s, and so is its Prepare for cart=eggs. n3 answers with PrepareOk. n1 and n3 are a majority, so eggs is committed without n2.",
      at: 2.87,
      span: 0.15,
      hide: ["background"],
      focus: { nodes: ["n2"], messages: ["Prepare", "PrepareOk"], items: ["put cart=eggs"] },
    },
    {
      title: "One timeout changes no view",
      text: "n1 has crashed. n2 times out and sends StartViewChange, but n3 heard the primary less than a second ago and does not agree. Both stay in view 1.",
      at: 3.76,
      span: 0.15,
      focus: { nodes: ["n2"], messages: ["StartViewChange"] },
    },
    {
      title: "The next primary is known in advance",
      text: "Now n3 times out, and n2 agrees. Nobody votes on who leads: primaries take turns, and view 2 belongs to n2, although its log is the shortest. n3 enters the view, and says in DoViewChange how far its log goes.",
      at: 4.06,
      span: 0.12,
      focus: { nodes: ["n2"], messages: ["DoViewChange"] },
    },
    {
      title: "The new primary fetches the best log",
      text: "n2 compares the logs of a majority, one of which must hold every committed entry. It asks n3 for what follows slot 3 with GetState, and NewState is on its way with eggs.",
      at: 4.1,
      span: 0.12,
      focus: { nodes: ["n2"], messages: ["GetState", "NewState"], items: ["n3 slot 4"] },
    },
    {
      title: "View 2 starts",
      text: "n2 has the whole log, and has announced its view with StartView. The write cart=tea succeeds. Raft moves leadership to a node that has the log; Viewstamped Replication moves the log to the next leader.",
      at: 4.57,
      span: 0.7,
      hide: ["background"],
      focus: { nodes: ["n2"], messages: ["StartView"], items: ["n2 slot 4", "put cart=tea"] },
    },
  ],
};
