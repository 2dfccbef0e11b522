// The guides in which a node cheats.

import { NETWORK, type Guide } from "./guide";

export const BYZANTINE: Guide = {
  name: "byzantine",
  title: "Byzantine primary",
  flags: {
    protocol: "pbft", seed: "3", nodes: "4", baseline: "", scripted: "",
    faults: [
      NETWORK,
      "liar n1 parts=60s",
      "at 350ms for 0s write n3",
      "at 350ms for 0s write n4",
    ].join(";"),
  },
  steps: [
    {
      title: "A primary that equivocates",
      text: "PBFT with four members tolerates one that lies. Here it is n1, the primary of view 0. The simulator plays it with two copies of the real code that share its keys: n1a talks only to n4, and n1b only to n3. For the same slot 4, one proposes cart=eggs and the other cart=milk.",
      at: 0.378,
      span: 0.06,
      hide: ["background"],
      focus: { nodes: ["n1a", "n1b"], messages: ["PrePrepare"], items: ["slot 4"] },
    },
    {
      title: "The backups compare notes",
      text: "Each backup tells all others what it was offered, in a Prepare. For slot 4, n3 names the digest of milk and n4 that of eggs, and n2 was offered nothing. Neither batch gets the three votes that it needs, so nobody sends Commit for that slot.",
      at: 0.396,
      span: 0.07,
      hide: ["background"],
      focus: { nodes: ["n3", "n4"], messages: ["Prepare"], items: ["n3 slot 4", "n4 slot 4"] },
    },
    {
      title: "View change",
      text: "Nothing has been executed for a second. The honest members give up on view 0 and tell each other with ViewChange.",
      at: 1.018,
      span: 0.06,
      hide: ["request", "reply", "background"],
      focus: { nodes: ["n2", "n3", "n4"], messages: ["ViewChange"] },
    },
    {
      title: "An honest primary takes over",
      text: "n2 is the primary of view 1. Its NewView carries the signed evidence, so the others need not trust it.",
      at: 1.038,
      span: 0.06,
      hide: ["request", "reply", "background"],
      focus: { nodes: ["n2"], messages: ["NewView"] },
    },
    {
      title: "The cluster works, with the Byzantine node still in it",
      text: "n2 has put both writes into one batch, and both succeed. The three honest members apply the same entries, which the simulator checks after every step of the run.",
      at: 1.24,
      span: 0.15,
      hide: ["background"],
      focus: { nodes: ["n2", "n3", "n4"], items: ["put cart=milk", "put cart=eggs"] },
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
      span: 0.4,
      hide: ["background"],
      focus: { nodes: ["n4"], messages: ["Transaction"], items: ["private block 3"] },
    },
    {
      title: "The race",
      text: "n2 mines the payment into a public block 3. n4 does not build on it, but extends its private chain, which nobody else has seen.",
      at: 8.8,
      span: 6,
      hide: ["background"],
      focus: { items: ["public block 3", "private block 4"] },
    },
    {
      title: "Two confirmations",
      text: "With block 4 on top, the payment has the two confirmations that the seller waits for. n1 delivers the goods.",
      at: 10.3,
      span: 4,
      hide: ["background"],
      focus: { nodes: ["n1"], items: ["public block 3", "public block 4"] },
    },
    {
      title: "The attacker publishes",
      text: "n4 finds block 5 first. Its chain now has more work than the public one, so it sends its blocks to everybody.",
      at: 10.91,
      span: 0.3,
      hide: ["background"],
      focus: { nodes: ["n4"], messages: ["Blocks"], items: ["private block 5"] },
    },
    {
      title: "The payment is undone",
      text: "All honest nodes switch to n4's chain and undo two blocks, the payment with them. No rule was broken: proof of work makes a reversal less likely with each confirmation, but never impossible. Try other seeds, or six confirmations.",
      at: 11.4,
      span: 6,
      hide: ["background"],
      focus: { nodes: ["n1"], items: ["private block 3", "public block 3"] },
    },
  ],
};
