// What the replicas of an eventual keyspace hold at one moment of the keys that schedules use.

import type { Moment } from "./interventions";
import type { Lane } from "./lanes";
import { asList, observedBy } from "./observations";
import type { Run } from "./run";
import { field } from "./trace";

/** The keys whose Merkle hashes a trace has. Each is in a partition of its own. */
export const HASHED_KEYS = ["cart", "a", "b"];

export interface Leaf {
  key: string;
  /** The last four hexadecimal digits. Empty if the replica lacks the key. */
  hash: string;
  /** Whether two replicas that have the key disagree on it. */
  differs: boolean;
}

export interface Sibling {
  value: string;
  vector: string;
  /** The vector that the client had seen when it wrote the value. */
  context: string;
}

export interface Replica {
  /** Of `cart`. */
  values: string[];
  vector: string;
  siblings: Sibling[];
  /** One for each of `HASHED_KEYS`. */
  leaves: Leaf[];
}

export function hasReplicas({ observed }: Run): boolean {
  return [...observed.values()].some(({ replica }) => replica.length > 0);
}

/** Whether the leaves of the trace are all there are. Random clients write other keys too. */
export function hasWholeTrees(run: Run): boolean {
  return hasReplicas(run) && run.operations.length === run.requests.length;
}

export function replicasAt(moment: Moment): Map<Lane, Replica> {
  const { lanes, observed } = moment.run;
  const states = [...lanes.values()].map((lane) => {
    const state = observedBy(observed.get(lane.id)?.replica, moment).at(-1);
    return { lane, state, hashes: new Map(pairsOf(state?.body.hashes)) };
  });
  const differing = HASHED_KEYS.filter((key) => new Set(states.flatMap(({ hashes }) => hashes.get(key) ?? [])).size > 1);
  return new Map(
    states.map(({ lane, state, hashes }) => {
      const values = state ? field(state, "values").split(" ").filter(Boolean) : [];
      const leaves = HASHED_KEYS.map((key) => ({ key, hash: hashes.get(key) ?? "", differs: differing.includes(key) }));
      return [lane, { values, vector: vectorText(state?.body.vector), siblings: siblingsOf(state?.body.siblings), leaves }];
    }),
  );
}

/** As in `anti-entropy`, the hash of a range is the XOR of those below it. */
export function rootHash(leaves: Leaf[]): string {
  return leaves.reduce((root, { hash }) => root ^ parseInt(hash || "0", 16), 0).toString(16).padStart(4, "0");
}

function siblingsOf(list: unknown): Sibling[] {
  return asList(list).map(asList).flatMap(([value, vector, context]) =>
    typeof value === "string" ? { value, vector: vectorText(vector), context: vectorText(context) } : [],
  );
}

function vectorText(vector: unknown): string {
  return pairsOf(vector).map((pair) => pair.join(":")).join(" ");
}

function pairsOf(value: unknown): [string, string][] {
  const entries = typeof value === "object" && value !== null ? Object.entries(value) : [];
  return entries.map(([name, item]) => [name, typeof item === "string" ? item : JSON.stringify(item)]);
}
