// The guides to what works without a leader, and at what price.

import { NETWORK, type Guide } from "./guide";

export const CAP: Guide = {
  name: "cap",
  title: "CAP",
  flags: {
    protocol: "raft", seed: "106", nodes: "3", baseline: "", scripted: "",
    faults: [
      NETWORK,
      "at 1700ms for 0s write n1",
      "at 2s for 2500ms cut n1,n2|n3",
      "at 2500ms for 0s write n1",
      "at 3s for 0s read n3",
      "at 5800ms for 0s read n3",
    ].join(";"),
  },
  versus: "eventual",
  steps: [
    {
      title: "The CAP theorem",
      text: "While the network is partitioned (P), a store can be consistent (C), so that a read sees the latest write, or available (A), so that every node answers. It cannot be both. Raft and an eventual keyspace get the same requests here. Both have stored cart=milk on all three nodes.",
      at: 1.95,
      span: 0.6,
      hide: ["background"],
    },
    {
      title: "A partition, and a write that n3 misses",
      text: "At 2 s, n3 is cut off from the others. A client writes cart=eggs at n1, and both stores say ok: Raft still has a majority, and the eventual keyspace needs only one copy. In both, n3 still holds milk.",
      at: 2.9,
      span: 1.2,
      hide: ["background"],
    },
    {
      title: "Available, but not consistent",
      text: "Another client reads cart at n3. The eventual keyspace answers at once from the only copy that it can reach: milk, although eggs was confirmed half a second earlier. Raft's n3 cannot tell whether its copy is current, so that client is still waiting.",
      at: 3.3,
      span: 1.2,
      hide: ["background"],
    },
    {
      title: "Consistent, but not available",
      text: "Raft's n3 cannot reach its leader, and after a second the read times out. Raft never gives an old value, and the price is that a node without a majority gives none. No algorithm could do better: the news of eggs has no way to reach n3.",
      at: 4.2,
      span: 1.8,
      hide: ["background"],
    },
    {
      title: "Without a partition, nobody has to choose",
      text: "The network has healed at 4.5 s, and n3 has caught up in both stores. The same read now returns eggs in both. Althing lets you choose for each keyspace: consistency for a lock or a balance, and availability for a shopping cart.",
      at: 5.95,
      span: 1.8,
      hide: ["background"],
    },
  ],
};

export const AVAILABILITY: Guide = {
  name: "availability",
  title: "Raft or eventual",
  flags: { protocol: "raft", seed: "15", nodes: "5", baseline: "", clients: "2", faults: `${NETWORK};at 2s for 3s cut n1,n4|n2,n3,n5` },
  versus: "eventual",
  steps: [
    {
      title: "With a leader, and without one",
      text: "Two keyspaces run under the same faults. In Raft, every write goes through the leader, n4. In the eventual keyspace any node takes a request, and each key has three replicas, of which two must answer. n2, n3 and n4 hold the key cart, which clients of n1 and n5 keep writing.",
      at: 1.9,
      span: 0.5,
    },
    {
      title: "The same partition",
      text: "At 2 s, n1 and n4 are cut off from the other three. Raft's leader is in the minority, so for more than a second no write succeeds anywhere. The eventual keyspace goes on: n5 stands in for n4, the replica that its side cannot reach.",
      at: 3,
      span: 1.4,
    },
    {
      title: "One side writes, or both",
      text: "Raft's majority has elected n2, and the minority answers nobody. In the eventual keyspace n1 stands in too, so both sides acknowledge writes. The price: cart is v78 on one side and v79 on the other, and a read sees only its own side.",
      at: 4.8,
      span: 1,
    },
    {
      title: "The network heals",
      text: "Raft's minority catches up with the one history. In the eventual keyspace the stand-ins hand cart over and drop it. Neither of the last two writes saw the other, so all three replicas keep both, as siblings. No acknowledged write is lost.",
      at: 5.3,
      span: 0.5,
    },
    {
      title: "A client resolves the conflict",
      text: "A client has been shown the siblings, and writes v94 with their context, which replaces both. Raft never shows a conflict, and stops in a minority. An eventual keyspace keeps answering, and leaves conflicts to its clients.",
      at: 5.95,
      span: 0.5,
    },
  ],
};

export const VECTORS: Guide = {
  name: "vectors",
  title: "Vector clocks",
  flags: {
    protocol: "eventual", seed: "106", nodes: "3", scripted: "",
    faults: [
      NETWORK,
      "at 500ms for 0s write n1",
      "at 600ms for 0s write n2 key=a",
      "at 700ms for 0s write n2 key=b",
      "at 1s for 0s read n3",
      "at 2s for 2s cut n1,n2|n3",
      "at 2600ms for 0s write n1",
      "at 2900ms for 0s write n3",
      "at 5400ms for 0s read n2",
      "at 5600ms for 0s write n2",
    ].join(";"),
  },
  steps: [
    {
      title: "Each value has a version vector",
      text: "An eventual keyspace has no leader and no log: any node takes a write. A value therefore carries a vector clock, or version vector, which counts the writes to its key by the node that made them. In the table, cart is milk with n1:1, one write made at n1. The client of n3 has read that version.",
      at: 1.2,
      span: 1,
      hide: ["election", "background"],
    },
    {
      title: "Both sides of a partition write",
      text: "n3 is cut off, and each side replaces milk. n1 and n2 now hold rice, with n1:2. n3 holds jam, with n1:1 n3:1. Each vector counts a write that the other lacks, so neither is newer: the writes are concurrent. The hashes for cart differ too, while those for a and b still agree.",
      at: 3.2,
      span: 1,
      hide: ["election", "background"],
    },
    {
      title: "Merkle trees find the difference",
      text: "The network has healed, but no client asks for cart. Each node keeps a Merkle tree: a hash for each small range of keys, and hashes of those hashes. From time to time it asks a peer for the top hashes, with ListHashes. n3 finds one that differs from n2's, and follows only that one down the tree.",
      at: 4.49,
      span: 0.16,
      hide: ["background"],
    },
    {
      title: "Only the differing key is copied",
      text: "At the bottom of the tree, n3 lists the keys of that one range and pulls cart. The keys a and b were never sent. Neither vector covers the other, so n3 keeps both values, as siblings, and merges the vectors into n1:2 n3:1.",
      at: 4.58,
      span: 0.16,
      hide: ["background"],
    },
    {
      title: "All replicas agree, on a conflict",
      text: "n1 and n2 have made the same comparison, and all hashes are equal again. A client reads cart and gets both rice and jam. A store that kept only the write with the later timestamp would have lost one of them.",
      at: 5.5,
      span: 1.4,
      hide: ["background"],
    },
    {
      title: "A write that has seen both replaces both",
      text: "That client writes figs, and passes back the version that it has read. The new vector, n1:2 n2:1 n3:1, is at least as high as the old one in every position. So figs is newer than both siblings, and every replica drops them.",
      at: 5.8,
      span: 0.6,
      hide: ["election", "background"],
    },
  ],
};

export const GOSSIP: Guide = {
  name: "gossip",
  title: "Gossip",
  flags: { protocol: "swim", seed: "1", nodes: "5", faults: `${NETWORK};at 5s for 2500ms pause n3;at 14s for 3600s crash n5` },
  steps: [
    {
      title: "One probe a second",
      text: "SWIM has no leader and no log. Each node keeps its own member list, and pings one other member every second, however large the group is. News travels with these messages.",
      at: 4.7,
      span: 2,
    },
    {
      title: "No answer, so ask others to try",
      text: "n3 has been paused since 5 s, as by a long garbage collection, and has not answered n1's ping. The fault could be in that one link, so n1 asks n2, n4 and n5 to ping n3 for it.",
      at: 6.075,
      span: 1,
    },
    {
      title: "Suspected, but not dead",
      text: "They cannot reach n3 either. n1 marks it as suspect and spreads the news. Each node that hears it starts a timer, which gives n3 time to object.",
      at: 6.7,
      span: 1,
    },
    {
      title: "n3 refutes the suspicion",
      text: "n3 resumes and hears that it is suspected. It raises its incarnation number to 1 and announces that it is alive. A higher incarnation overrides the rumour, and the timers stop.",
      at: 7.6,
      span: 0.5,
    },
    {
      title: "A real crash",
      text: "n5 crashed at 14 s. This time several nodes' own probes fail. Each independent confirmation shortens the suspicion, here from 24 seconds to 4.",
      at: 15.9,
      span: 2.5,
    },
    {
      title: "Declared dead",
      text: "Nobody has refuted it, so the timers run out. About five and a half seconds after the crash, all four nodes list n5 as dead.",
      at: 19.6,
      span: 2,
    },
  ],
};
