// The guides in which a node cheats.

import { NETWORK, type Guide } from "./guide";

export const BYZANTINE: Guide = {
  name: "byzantine",
  title: "Byzantine primary",
  flags: { protocol: "pbft", seed: "3", nodes: "4", baseline: "", clients: "1", faults: `${NETWORK};liar n1 parts=60s` },
  steps: [
    {
      title: "A primary that equivocates",
      text: "PBFT with four members tolerates one that lies. Here it is n1, the primary of view 0. The simulator plays it with two copies of the real code that share its keys: n1a talks only to n4, and n1b only to n3. They propose different batches for slot 2.",
      at: 0.012,
      span: 0.05,
      hide: ["background"],
    },
    {
      title: "The backups compare notes",
      text: "Each backup tells all others what it was offered, in a Prepare. n3 and n4 name different digests for slot 2, and n2 was offered nothing. Neither batch gets the three votes that it needs, so nobody sends Commit for that slot.",
      at: 0.03,
      span: 0.05,
      hide: ["background"],
    },
    {
      title: "View change",
      text: "Nothing has been executed for a second. The honest members give up on view 0 and tell each other with ViewChange.",
      at: 1.018,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "An honest primary takes over",
      text: "n2 is the primary of view 1. Its NewView carries the signed evidence, so the others need not trust it.",
      at: 1.038,
      span: 0.12,
      hide: ["background"],
    },
    {
      title: "The cluster works, with the Byzantine node still in it",
      text: "Writes succeed, and the three honest members apply the same entries. The simulator checks that after every step of the run.",
      at: 1.32,
      span: 0.3,
      hide: ["background"],
    },
  ],
};

export const DOUBLE_SPEND: Guide = {
  name: "double-spend",
  title: "Double spend",
  flags: {
    protocol: "pow",
    seed: "7",
    nodes: "4",
    attack: "double-spend",
    "attacker-share": "0.4",
    confirmations: "2",
    faults: "net delay=60ms..100ms",
  },
  steps: [
    {
      title: "One coin, spent twice",
      text: "Four miners follow the chain with the most work, and n4 has 40 % of the hash power. It has mined a block 3 in private that refunds a coin to itself. Now it pays the seller, n1, with the same coin.",
      at: 5.04,
      span: 6,
      hide: ["background"],
    },
    {
      title: "The race",
      text: "n2 mines the payment into a public block 3. n4 does not build on it, but extends its private chain, which nobody else has seen.",
      at: 8.8,
      span: 6,
      hide: ["background"],
    },
    {
      title: "Two confirmations",
      text: "With block 4 on top, the payment has the two confirmations that the seller waits for. n1 delivers the goods.",
      at: 10.3,
      span: 4,
      hide: ["background"],
    },
    {
      title: "The attacker publishes",
      text: "n4 finds block 5 first. Its chain now has more work than the public one, so it sends its blocks to everybody.",
      at: 10.91,
      span: 1.5,
      hide: ["background"],
    },
    {
      title: "The payment is undone",
      text: "All honest nodes switch to n4's chain and undo two blocks, the payment with them. No rule was broken: proof of work makes a reversal less likely with each confirmation, but never impossible. Try other seeds, or six confirmations.",
      at: 11.4,
      span: 6,
      hide: ["background"],
    },
  ],
};
