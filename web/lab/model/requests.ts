// Clients' requests with their answers, and which reads returned an old value.

import { field, type TraceEvent } from "./trace";

/** A client's request. `time` is its start. */
export interface Operation {
  time: number;
  invoke: TraceEvent;
  result: TraceEvent | undefined;
}

/** More than a schedule in an address can make. Finding stale reads takes quadratic time, and a trace file could have any number. */
const JUDGED_REQUESTS_MAX = 2000;

/** The requests of clients that are no nodes. */
export function findOperations(events: TraceEvent[]): Operation[] {
  return pair(events.filter(({ node }) => node === undefined));
}

/** The requests that the schedule has made. A transaction's client is its coordinator, and a successor may answer. */
export function findRequests(events: TraceEvent[], operations: Operation[]): Operation[] {
  const transactions = pair(events.filter(({ node }) => node !== undefined));
  return [...operations, ...transactions].filter(({ invoke }) => invoke.body.scheduled === true);
}

/** The answers of scheduled reads that lack a write which was acknowledged before they began, and have nothing newer. */
export function findStaleReads(operations: Operation[], requests: Operation[]): Set<TraceEvent> {
  const keyOf = ({ invoke }: Operation) => field(invoke, "key");
  const judged = requests.slice(0, JUDGED_REQUESTS_MAX);
  const deletedKeys = new Set(operations.filter(({ invoke }) => invoke.name === "delete").map(keyOf));
  const writes = judged.filter(({ invoke, result }) => invoke.name === "put" && result?.name === "ok");
  const writeOfValue = new Map(writes.map((write) => [field(write.invoke, "value"), write]));
  const isStale = (read: Operation, answer: TraceEvent) => {
    const latest = writes.findLast((write) => keyOf(write) === keyOf(read) && precedes(write, read));
    const values = field(answer, "values").split(" ").filter(Boolean);
    const mayBeDeleted = values.length === 0 && deletedKeys.has(keyOf(read));
    return latest !== undefined && !mayBeDeleted && values.every((value) => precedes(writeOfValue.get(value), latest));
  };
  return new Set(judged.flatMap((read) => (read.result && "values" in read.result.body && isStale(read, read.result) ? read.result : [])));
}

export function isSuccess(result: TraceEvent, staleReads: Set<TraceEvent>): boolean {
  return (result.name === "ok" || result.name === "Commit") && !staleReads.has(result);
}

/** Whether the first had been answered when the second began. */
function precedes(first: Operation | undefined, second: Operation): boolean {
  return first?.result !== undefined && first.result.index < second.invoke.index;
}

/** Gives each `invoke` the first `return` with its number. */
function pair(events: TraceEvent[]): Operation[] {
  const operations = new Map<number | undefined, Operation>();
  for (const event of events) {
    const known = operations.get(event.operation);
    if (event.kind === "invoke" && !known) {
      operations.set(event.operation, { time: event.time, invoke: event, result: undefined });
    } else if (event.kind === "return" && known) {
      known.result ??= event;
    }
  }
  return [...operations.values()];
}
