// The guides to locks and to load balancing.

import { NETWORK, type Guide } from "./guide";

export const LOCKS: Guide = {
  name: "locks",
  title: "Three kinds of lock",
  flags: {
    protocol: "locks", seed: "1", nodes: "5", scripted: "",
    faults: [
      NETWORK,
      "at 2s for 4s lock n2 kind=token",
      "at 3s for 1s lock n3 kind=token",
      "at 3500ms for 2s lock n4 kind=consensus",
      "at 4500ms for 9s lock n5 kind=ticket",
    ].join(";"),
  },
  steps: [
    {
      title: "A token, while the lock is free",
      text: "A lock is a queue of keys in the replicated store, and the oldest key holds it. Token, consensus and ticket locks share that queue, and differ in what happens when it is not empty. n2 asks for a token, finds the queue empty, and holds the lock.",
      at: 2.9,
      span: 1.4,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n2"], items: ["n2 holds", "put job/1"] },
    },
    {
      title: "A token never waits",
      text: "n3 asks for a token too, and is refused at once. It never enters the queue. This suits a job that every machine starts, and that only one should run.",
      at: 3.4,
      span: 1.4,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n3"] },
    },
    {
      title: "A consensus lock waits its turn",
      text: "n4 asks for a consensus lock, which is the default, and the lock of etcd. Its key goes through the Raft log like any write, so all nodes agree on the order of the queue. n4 hears nothing more until the lock is its own.",
      at: 4.3,
      span: 1.6,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n4"], items: ["n4 waits", "put job/3"] },
    },
    {
      title: "A ticket tells you your place",
      text: "n5 asks for a ticket. It waits in the same queue, but is told where it stands, as at a counter: in place 2, behind n4. Its ticket number is its fence.",
      at: 5.3,
      span: 2,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n5"], items: ["n5 waits"] },
    },
    {
      title: "The queue moves up",
      text: "n2 releases the lock by deleting its key. Nobody hands the lock over: n4 sees that no key is left ahead of its own, and so holds it. n5 is told that it is now in place 1.",
      at: 6.42,
      span: 0.5,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n4"], items: ["n4 holds", "delete"] },
    },
    {
      title: "First come, first served",
      text: "n4 has released the lock, and n5 holds it. The lock has gone to its holders in the order in which they asked, and each had a higher fence than the one before.",
      at: 9.4,
      span: 5,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n5"], items: ["n5 holds"] },
    },
  ],
};

export const FENCE: Guide = {
  name: "fence",
  title: "Paused lock holder",
  flags: {
    protocol: "locks", seed: "1", nodes: "3", scripted: "",
    faults: [
      NETWORK,
      "at 2s for 9s lock n2",
      "at 3s for 9s lock n3",
      "at 4s for 2500ms pause n2",
    ].join(";"),
  },
  steps: [
    {
      title: "n2 takes the lock",
      text: "Each node runs a replica of the store, and a program that wants to write the key report under a lock. n2 gets the lock, with a lease of one second, which it keeps renewing, and with the fence 2. A fence is a number that grows from holder to holder. n2 sends it with every write.",
      at: 2.98,
      span: 1.4,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n2"], items: ["n2 holds", "written by n2"] },
    },
    {
      title: "n3 waits",
      text: "n3 asks for the lock too, and joins the queue behind n2. Its key is younger, so its fence is higher.",
      at: 3.9,
      span: 1.4,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n3"], items: ["n3 waits"] },
    },
    {
      title: "The holder is paused",
      text: "At 4 s, n2 stops, as in a long garbage collection. It renews nothing, and its lease counts down. Nobody can tell a paused holder from a dead one, and n2 itself notices nothing.",
      at: 4.5,
      span: 1.4,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n2"], items: ["n2 holds"] },
    },
    {
      title: "Two nodes believe that they hold the lock",
      text: "The lease has run out, so the leader has had n2's key deleted. n3 is now first in the queue, holds the lock, and has written the key report. n2 is still paused, and still believes that the lock is its own.",
      at: 5.7,
      span: 2,
      hide: ["election", "request", "reply", "background"],
      focus: { nodes: ["n2", "n3"], items: ["n3 holds", "written by n3", "expire lease"] },
    },
    {
      title: "n2 wakes up, and writes",
      text: "n2 goes on where it stopped, and sends its next write with fence 2. Checking the lock first would not help, because the pause could come right after the check.",
      at: 6.512,
      span: 0.1,
      hide: ["election", "reply", "background"],
      focus: { nodes: ["n2"], messages: ["n2>n1 Forward"] },
    },
    {
      title: "The fence stops the write",
      text: "The store accepts a guarded write only if the key with that fence still exists, and checks this in the same step as the write. n2's write gets into the log, but is refused there, and the key report keeps the value of n3. The lease lets others go on; the fence keeps the data safe.",
      at: 6.6,
      span: 0.2,
      hide: ["election", "request", "reply", "background"],
      focus: { items: ["refused"] },
    },
  ],
};

export const HASH_RING: Guide = {
  name: "ring",
  title: "Hash ring",
  flags: {
    protocol: "balancer", seed: "1", nodes: "5",
    faults: [
      NETWORK,
      "at 2500ms for 0s member n5 do=add",
      "at 5500ms for 4s slowcpu n2 extra=400ms",
    ].join(";"),
  },
  steps: [
    {
      title: "Users and backends on one circle",
      text: "A gateway, n1, spreads 60 users over the backends n2, n3 and n4. In consistent hashing, each backend is hashed to 160 points on a circle, which give the coloured stripes. Each user is hashed to one point, and goes to the backend that comes next clockwise.",
      at: 1.2,
      span: 0.5,
      focus: { nodes: ["n2", "n3", "n4"], items: ["policy ring"] },
    },
    {
      title: "Eight policies, the same requests",
      text: "Every second, each user sends one request, and the gateway tries all its policies on it. Under ring and maglev no user has moved since the round before, so each backend's cache stays useful. round-robin shares the load exactly, but most users get another backend.",
      at: 2.2,
      span: 0.5,
      focus: { items: ["policy ring", "policy maglev", "policy round-robin"] },
    },
    {
      title: "A backend joins the ring",
      text: "n5 has joined, and has put its own points on the circle. The marks outside it are the ranges that have changed hands: about a quarter, and all of them to n5. Only the users in those ranges, the large dots, have moved. With hash modulo the number of backends, three quarters would.",
      at: 4.2,
      span: 0.5,
      focus: { nodes: ["n5"], items: ["policy ring"] },
    },
    {
      title: "The hashing policies side by side",
      text: "With the new backend in place, nobody moves under ring or maglev, which hashes into a table instead of a circle. But hashing does not count, so the shares are uneven. bounded-load uses the same ring and passes over a backend that is too busy: some users move, and the shares are more even.",
      at: 5.2,
      span: 0.5,
      focus: { items: ["policy ring", "policy maglev", "policy bounded-load"] },
    },
    {
      title: "A slow backend",
      text: "n2 now takes 400 ms longer. ring keeps every user where it was, and round-robin still sends n2 a quarter of all requests. Three policies watch the load and avoid n2, so their mean times are lowest: least-connections, bounded-load, and p2c, which picks the better of two random backends.",
      at: 8.6,
      span: 1.2,
      focus: { nodes: ["n2"], items: ["policy least-connections", "policy bounded-load", "policy p2c"] },
    },
  ],
};
