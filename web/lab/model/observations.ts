// Each node's replicated log and timers at any moment, and the other state that `--trace-state` adds to a trace.

import { countWhile } from "./search";
import type { TraceEvent } from "./trace";

export interface Entry {
  epoch: number;
  /** `noop`, `conf`, `gap`, `lost`, or a short digest of the commands. */
  value: string;
  /** The commands in words. Traces of earlier releases lack them. */
  commands: string | undefined;
}

export interface Bounds {
  first: number;
  last: number;
  committed: number;
}

export interface Timer {
  name: string;
  /** When it was set. */
  since: number;
  due: number;
}

/** Successive values, each with the observation that reported it. */
export type Versions<T> = { from: TraceEvent; value: T }[];

export interface Observed {
  bounds: Versions<Bounds>;
  slots: Map<number, Versions<Entry>>;
  timers: Versions<Timer[]>;
  /** Its `x.replica` events, if it is a replica of an eventual keyspace. */
  replica: TraceEvent[];
}

const ADDERS = new Map<string, (observed: Observed, event: TraceEvent) => void>([
  ["x.log", addLog],
  ["x.timers", addTimers],
  ["x.replica", ({ replica }, event) => replica.push(event)],
]);

export function indexObservations(observations: TraceEvent[]): Map<string, Observed> {
  const nodes = new Map<string, Observed>();
  for (const event of observations) {
    const { node = "", kind } = event;
    const add = ADDERS.get(kind);
    if (add) {
      const observed = nodes.get(node) ?? { bounds: [], slots: new Map<number, Versions<Entry>>(), timers: [], replica: [] };
      nodes.set(node, observed);
      add(observed, event);
    }
  }
  return nodes;
}

/** Those of these observations that have been made at `time`, once the first `cursor` events have happened. */
export function observedBy(observations: TraceEvent[] = [], { time, cursor }: { time: number; cursor: number }): TraceEvent[] {
  return observations.slice(0, countWhile(observations, (event) => event.index <= cursor && event.time <= time));
}

/** The value at `time`, once the first `cursor` events have happened. */
export function valueAt<T>(versions: Versions<T> = [], { time, cursor }: { time: number; cursor: number }): T | undefined {
  return versions[countWhile(versions, ({ from }) => from.index <= cursor && from.time <= time) - 1]?.value;
}

/** The server does not check the bodies of a trace file, so whatever has another shape is left out. */
function addLog({ bounds, slots }: Observed, from: TraceEvent): void {
  const { first, last, committed, written } = from.body;
  if (isCount(first) && isCount(last) && isCount(committed)) {
    bounds.push({ from, value: { first, last, committed } });
  }
  for (const [slot, epoch, value, commands] of asList(written).map(asList)) {
    if (isCount(slot) && isCount(epoch) && typeof value === "string") {
      const versions = slots.get(slot) ?? [];
      versions.push({ from, value: { epoch, value, commands: typeof commands === "string" ? commands : undefined } });
      slots.set(slot, versions);
    }
  }
}

function addTimers({ timers }: Observed, from: TraceEvent): void {
  const running = new Map(timers.at(-1)?.value.map((timer) => [timer.name, timer]));
  const value = Object.entries(from.body).flatMap(([name, due]) => {
    const known = running.get(name);
    return isCount(due) ? (known?.due === due ? known : { name, since: from.time, due }) : [];
  });
  timers.push({ from, value });
}

export function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}

export function asList(value: unknown): unknown[] {
  return Array.isArray(value) ? value : [];
}
