// The queue of the lock in a run of `locks`, and the key that the lock guards.

import { labelOf, type Lane } from "./lanes";
import { asList, isCount, observedBy, valueAt, type Observed } from "./observations";
import { countWhile } from "./search";
import { field, nodeId, type Trace, type TraceEvent } from "./trace";

export interface LockHistory {
  queues: TraceEvent[];
  renewals: TraceEvent[];
  /** The guarded writes that the store has accepted or refused. */
  writes: TraceEvent[];
  /** The slots of the log whose write the fence has stopped, each with its refusal. */
  refusals: Map<number, TraceEvent>;
}

/** How far back from the end of a batch a refused write is looked for. A trace file could have batches of any length. */
const BATCH_SLOTS_MAX = 100;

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
  /** The later holder's write that the accepted one has replaced, in a store that checks no fence. */
  overwritten: TraceEvent | undefined;
  /** The last write that was refused. */
  refused: TraceEvent | undefined;
}

export function findLock({ events, observations }: Trace, lanes: Map<string, Lane>, observed: Map<string, Observed>): LockHistory {
  return {
    queues: observations.filter(({ kind }) => kind === "x.queue"),
    renewals: observations.filter(({ kind }) => kind === "x.lease"),
    writes: events.filter(({ kind, name }) => kind === "x.lock" && (name === "written" || name === "fenced")),
    refusals: findRefusals(events, lanes, observed),
  };
}

/** A refusal names no slot. Its write is in the batch that the node's next `apply` ends, after any equal one that was accepted. */
function findRefusals(events: TraceEvent[], lanes: Map<string, Lane>, observed: Map<string, Observed>): Map<number, TraceEvent> {
  const refusals = new Map<number, TraceEvent>();
  const applied = new Map<string | undefined, number>();
  const unplaced: TraceEvent[] = [];
  for (const event of events) {
    const { kind, name, node, body } = event;
    if (kind === "x.lock" && name === "fenced") {
      unplaced.push(event);
    } else if (kind === "apply" && isCount(body.upto)) {
      const last = body.upto;
      const commandsOf = (slot: number) => valueAt(observed.get(node ?? "")?.slots.get(slot), { time: event.time, cursor: event.index })?.commands;
      for (const refusal of unplaced.splice(0)) {
        const write = `put report=${labelOf(lanes, refusal.peer)}@${field(refusal, "fence")} if…`;
        const batch = Array.from({ length: Math.min(last - (applied.get(node) ?? 0), BATCH_SLOTS_MAX) }, (_, back) => last - back);
        const slot = batch.find((slot) => !refusals.has(slot) && commandsOf(slot) === write);
        if (slot !== undefined) {
          refusals.set(slot, refusal);
        }
      }
      applied.set(node, last);
    }
  }
  return refusals;
}

export function lockAt({ queues, renewals, writes }: LockHistory, moment: { time: number; cursor: number }): LockState {
  const renewed = observedBy(renewals, moment);
  const entries = asList(observedBy(queues, moment).at(-1)?.body.entries).map(asList).flatMap(([node, kind, fence, lease]) => {
    const until = renewed.findLast(({ body }) => body.lease === lease)?.body.until;
    const left = isCount(until) ? Math.max(0, until - moment.time) : undefined;
    return typeof node === "string" && typeof kind === "string" && isCount(fence) ? { node: nodeId(node), kind, fence, left } : [];
  });
  const past = writes.slice(0, countWhile(writes, ({ index }) => index < moment.cursor));
  const [accepted, previous] = past.filter(({ name }) => name === "written").reverse();
  const isStale = accepted && previous && Number(field(accepted, "fence")) < Number(field(previous, "fence"));
  return { entries, accepted, overwritten: isStale ? previous : undefined, refused: past.findLast(({ name }) => name === "fenced") };
}
