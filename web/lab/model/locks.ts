// The queue of the lock in a run of `locks`, and the key that the lock guards.

import { asList, isCount, observedBy } from "./observations";
import { countWhile } from "./search";
import { nodeId, type Trace, type TraceEvent } from "./trace";

export interface LockHistory {
  queues: TraceEvent[];
  renewals: TraceEvent[];
  /** The guarded writes that the store has accepted or refused. */
  writes: TraceEvent[];
}

export interface LockEntry {
  node: string;
  kind: string;
  fence: number;
  /** The time until its lease runs out, unless it is renewed. */
  left: number | undefined;
}

export interface LockState {
  /** The holder first. */
  entries: LockEntry[];
  accepted: TraceEvent | undefined;
  /** The last write that was refused. */
  refused: TraceEvent | undefined;
}

export function findLock({ events, observations }: Trace): LockHistory {
  return {
    queues: observations.filter(({ kind }) => kind === "x.queue"),
    renewals: observations.filter(({ kind }) => kind === "x.lease"),
    writes: events.filter(({ kind, name }) => kind === "x.lock" && (name === "written" || name === "fenced")),
  };
}

export function lockAt({ queues, renewals, writes }: LockHistory, moment: { time: number; cursor: number }): LockState {
  const renewed = observedBy(renewals, moment);
  const entries = asList(observedBy(queues, moment).at(-1)?.body.entries).map(asList).flatMap(([node, kind, fence, lease]) => {
    const until = renewed.findLast(({ body }) => body.lease === lease)?.body.until;
    const left = isCount(until) ? Math.max(0, until - moment.time) : undefined;
    return typeof node === "string" && typeof kind === "string" && isCount(fence) ? { node: nodeId(node), kind, fence, left } : [];
  });
  const past = writes.slice(0, countWhile(writes, ({ index }) => index < moment.cursor));
  return { entries, accepted: past.findLast(({ name }) => name === "written"), refused: past.findLast(({ name }) => name === "fenced") };
}
