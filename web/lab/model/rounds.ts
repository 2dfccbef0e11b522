// The rounds of a run of `balancer`: where each policy sent each user. Backends are node numbers, and 0 is none.

import { asList, isCount } from "./observations";
import type { Trace, TraceEvent } from "./trace";

export interface Round {
  event: TraceEvent;
  number: number;
  /** The owners of evenly spaced positions on the hash ring, clockwise. */
  ring: number[];
  /** Each user's index in `ring`. */
  positions: number[];
  policies: PolicyResult[];
}

export interface PolicyResult {
  name: string;
  /** For each user. */
  backends: number[];
  /** For each user, whether that is another backend than in the round before. */
  moved: boolean[];
  meanMilliseconds: number;
  failures: number;
}

/** More than the simulator records. A trace file could have any number. */
const POLICIES_MAX = 20;
const NUMBERS_MAX = 1000;

export function findRounds({ observations }: Trace): Round[] {
  const rounds: Round[] = [];
  for (const event of observations.filter(({ kind }) => kind === "x.round")) {
    const { round, ring, positions, policies } = event.body;
    const results = asList(policies).slice(0, POLICIES_MAX).map(asList).map(([name, chosen, mean, failures], index) => {
      const backends = numbers(chosen);
      const before = rounds.at(-1)?.policies[index]?.backends ?? backends;
      const moved = backends.map((backend, user) => backend !== before[user]);
      return { name: typeof name === "string" ? name : "", backends, moved, meanMilliseconds: count(mean), failures: count(failures) };
    });
    rounds.push({ event, number: count(round), ring: numbers(ring), positions: numbers(positions), policies: results });
  }
  return rounds;
}

function numbers(list: unknown): number[] {
  return asList(list).slice(0, NUMBERS_MAX).map(count);
}

function count(value: unknown): number {
  return isCount(value) ? value : 0;
}
