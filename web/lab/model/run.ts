// A trace with all that is derived from it once, so that drawing a frame takes only binary searches.

import { findBlocks, type Block } from "./blocks";
import { findCuts, type Cut } from "./cuts";
import { findRecords } from "./holdings";
import { findLanes, type Lane } from "./lanes";
import { findLock, type LockHistory } from "./locks";
import { MESSAGE_LAYERS, pairMessages, type Messages } from "./messages";
import { indexObservations, type Observed } from "./observations";
import { findRefusals, type Refusals } from "./refusals";
import { findOperations, findRequests, findStaleReads, type Operation } from "./requests";
import { findRounds, type Round } from "./rounds";
import { faultsOf, statementsOf, type Fault } from "./schedule";
import { clamp, countWhile } from "./search";
import { recordHistories, type History } from "./states";
import { MILLISECOND, roundUp, SECOND } from "./time";
import type { Trace, TraceEvent } from "./trace";
import { findNotes, type Note } from "./words";

/** The kinds of event that can be hidden. */
export const LAYERS = [...MESSAGE_LAYERS, "disk"] as const;
export type Layer = (typeof LAYERS)[number];

/** What the server says about a run that it simulated. */
export interface About {
  command: string;
  schedule: string[];
  warnings: string[];
}

export interface Run extends Trace {
  /** Missing for a trace file. */
  about: About | undefined;
  sha256: string;
  lanes: Map<string, Lane>;
  histories: Map<string, History>;
  observed: Map<string, Observed>;
  records: Map<string, TraceEvent[]>;
  messages: Messages;
  refusals: Refusals;
  operations: Operation[];
  /** The operations and transactions that the schedule has asked for. */
  requests: Operation[];
  /** Their answers that returned an old value. */
  staleReads: Set<TraceEvent>;
  lock: LockHistory;
  /** Of a load balancer. */
  rounds: Round[];
  /** Where a participant records the outcome of a transaction. */
  outcomes: TraceEvent[];
  blocks: Map<string, Block>;
  notes: Note[];
  faults: Fault[];
  cuts: Cut[];
  violation: TraceEvent | undefined;
  /** When the simulator stops injecting faults and begins its final checks. Infinite if the trace ends first and does not say. */
  faultPhaseEnd: number;
  end: number;
}

/** A place in a run: a time and, to tell apart the events of one instant, perhaps an event. */
export interface Position {
  time: number;
  eventId?: number | undefined;
}

const DISK_KINDS = new Set(["disk_write", "disk_sync", "disk_done", "apply", "timer_set", "timer_cancel"]);
/** About as many messages as can be told apart in the diagram. */
const READABLE_MESSAGES = 90;

export function buildRun(trace: Trace, sha256: string, about?: About): Run {
  const { events, header } = trace;
  const lanes = findLanes(trace);
  const recorded = header.options.schedule;
  const end = Math.max(events.at(-1)?.time ?? 0, MILLISECOND);
  const operations = findOperations(events);
  const requests = findRequests(events, operations);
  const staleReads = findStaleReads(operations, requests);
  const observed = indexObservations(trace.observations);
  const derived = {
    ...trace,
    lanes,
    histories: recordHistories(trace, lanes),
    messages: pairMessages(trace),
    faults: faultsOf(about?.schedule ?? statementsOf(typeof recorded === "string" ? recorded : "")),
    faultPhaseEnd: findFaultPhaseEnd(trace) ?? Infinity,
  };
  const refusals = findRefusals({ ...derived, observed });
  return {
    ...derived,
    refusals,
    about,
    sha256,
    end,
    observed,
    records: findRecords(lanes),
    cuts: findCuts(derived),
    operations,
    requests,
    staleReads,
    lock: findLock(trace, lanes, observed),
    rounds: findRounds(trace),
    outcomes: events.filter(isOutcome),
    blocks: findBlocks(events),
    notes: findNotes(events, staleReads, refusals),
    violation: events.find((event) => event.kind === "violation"),
  };
}

/** How many events have happened at a position. */
export function cursorAt(run: Run, { time, eventId }: Position): number {
  return countWhile(run.events, (event) => (eventId === undefined ? event.time <= time : event.id <= eventId));
}

export function isShown(run: Run, event: TraceEvent, hidden: Layer[]): boolean {
  if (DISK_KINDS.has(event.kind)) {
    return isOutcome(event) || !hidden.includes("disk");
  }
  const message = run.messages.byNumber.get(event.message ?? -1);
  return !message || !hidden.includes(message.layer);
}

/** The nearest event after or before a position for which `isWanted` holds. */
export function neighbour(run: Run, position: Position, direction: 1 | -1, isWanted: (event: TraceEvent) => boolean): TraceEvent | undefined {
  const cursor = cursorAt(run, position);
  const first = direction === 1 ? cursor : cursor - (position.eventId === undefined ? 1 : 2);
  for (let index = first; index >= 0 && index < run.events.length; index += direction) {
    const event = run.events[index];
    if (event && isWanted(event)) {
      return event;
    }
  }
  return undefined;
}

/** A width of the diagram at which this run's messages can be read. */
export function readableSpan(run: Run): number {
  const span = (run.end * READABLE_MESSAGES) / Math.max(run.messages.all.length, 1);
  const { typicalDelay } = run.messages;
  // Where messages are rare, fewer are shown, so that they are seen to travel.
  const narrowed = clamp(typicalDelay * 100, span / 4, span);
  return roundUp(clamp(narrowed, typicalDelay * 8, run.end));
}

function isOutcome(event: TraceEvent): boolean {
  return event.kind === "disk_write" && event.name.startsWith("Done(");
}

/** Consensus traces have the length in their header, under the name `storm`. The others record a `heal`. */
function findFaultPhaseEnd({ header, events }: Trace): number | undefined {
  const { setup } = header.options;
  const seconds = typeof setup === "string" ? / storm: ([\d.]+)s,/.exec(setup)?.[1] : undefined;
  if (seconds !== undefined) {
    return Math.round(Number(seconds) * SECOND);
  }
  return events.find((event) => event.kind === "net" && event.name === "heal")?.time;
}
