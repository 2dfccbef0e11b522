// The guides, in the order in which to read them. The tests in tests/lab check every text against its run: change both together.

import { BYZANTINE, DOUBLE_SPEND } from "./attacks";
import { ELECTION, PARTITION, PAXOS, VIEWSTAMPED, WRITE, ZAB } from "./consensus";
import { AVAILABILITY, CAP, GOSSIP, VECTORS } from "./leaderless";
import { FENCE, HASH_RING, LOCKS } from "./services";
import { BLOCKING, SAGA, SPLITTING } from "./transactions";

export type { Guide } from "./guide";

export const GUIDES = [
  ...[WRITE, ELECTION, PARTITION, PAXOS, ZAB, VIEWSTAMPED],
  ...[CAP, AVAILABILITY, VECTORS, GOSSIP],
  ...[FENCE, LOCKS, HASH_RING],
  ...[BLOCKING, SPLITTING, SAGA],
  ...[BYZANTINE, DOUBLE_SPEND],
];
