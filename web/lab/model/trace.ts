// Parses a trace. The server has checked its format, and that numbers and times only grow.

import { countWhile } from "./search";

export interface Header {
  protocol: string;
  seed: string;
  nodes: string[];
  options: Record<string, unknown>;
}

export interface TraceEvent {
  /** Its position in the trace, from 0. */
  index: number;
  id: number;
  time: number;
  kind: string;
  name: string;
  node: string | undefined;
  peer: string | undefined;
  cause: number | undefined;
  message: number | undefined;
  operation: number | undefined;
  body: Record<string, unknown>;
  /** The line of the trace. */
  line: string;
}

export interface Trace {
  header: Header;
  events: TraceEvent[];
  /** The state that `--trace-state` adds. They are no steps of the run: the index of each counts the events before it. */
  observations: TraceEvent[];
}

interface Line {
  i: number;
  t: number;
  k: string;
  y?: string;
  n?: string;
  p?: string;
  c?: number | null;
  m?: number | null;
  o?: number | null;
  b?: unknown;
}

/** Parsing lets the browser draw after this many lines. */
const LINES_PER_TASK = 10_000;
const OBSERVATION_KINDS = ["x.log", "x.timers", "x.replica", "x.lease", "x.round"];
const NO_BODY = {};

export async function parseTrace(text: string): Promise<Trace> {
  const [first = "", ...lines] = text.split("\n");
  const header = JSON.parse(first) as Header;
  const events: TraceEvent[] = [];
  const observations: TraceEvent[] = [];
  for (const line of lines.filter((line) => line.trim() !== "")) {
    const event = parseEvent(line, events.length);
    (isObservation(event) ? observations : events).push(event);
    if ((events.length + observations.length) % LINES_PER_TASK === 0) {
      await new Promise((resolve) => setTimeout(resolve));
    }
  }
  return { header: { ...header, nodes: header.nodes.map(nodeId) }, events, observations };
}

/** The scenario `queue` calls its events `x.queue` too. Only the queue of a lock lists entries. */
function isObservation({ kind, body }: TraceEvent): boolean {
  return OBSERVATION_KINDS.includes(kind) || (kind === "x.queue" && "entries" in body);
}

function parseEvent(line: string, index: number): TraceEvent {
  const fields = JSON.parse(line) as Line;
  // The server's reader also takes an event's fields as an array.
  if (Array.isArray(fields)) {
    throw new Error(`event ${index + 1} of the trace is not a JSON object`);
  }
  return {
    index,
    id: fields.i,
    time: fields.t,
    kind: fields.k,
    name: fields.y ?? "",
    node: fields.n && nodeId(fields.n),
    peer: fields.p && nodeId(fields.p),
    cause: fields.c ?? undefined,
    message: fields.m ?? undefined,
    operation: fields.o ?? undefined,
    body: asFields(fields.b),
    line,
  };
}

/** One spelling for each hexadecimal number. */
export function nodeId(text: string): string {
  return text.replace(/^[+0]+(?=.)/, "").toLowerCase();
}

function asFields(body: unknown): Record<string, unknown> {
  if (body === undefined || body === null) {
    return NO_BODY;
  }
  return typeof body === "object" && !Array.isArray(body) ? (body as Record<string, unknown>) : { value: body };
}

/** A field of an event's body as text; empty if it is absent. */
export function field(event: TraceEvent, name: string): string {
  return valueText(event.body[name] ?? "");
}

/** All fields of an event's body as text. Integers above 2^53 keep their digits where the browser can tell them. */
export function exactFields(event: TraceEvent): [string, string][] {
  const keepDigits = (_key: string, value: unknown, context?: { source?: string }) =>
    typeof value === "number" && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;
  const { b: body } = JSON.parse(event.line, keepDigits) as Line;
  return Object.entries(asFields(body)).map(([name, value]) => [name, valueText(value)]);
}

function valueText(value: unknown): string {
  return typeof value === "string" ? value : JSON.stringify(value);
}

export function eventWithId(events: TraceEvent[], id: number | undefined): TraceEvent | undefined {
  const event = id === undefined ? undefined : events[countWhile(events, (event) => event.id < id)];
  return event?.id === id ? event : undefined;
}

/** The cause of an event, the cause of that, and so on: the nearest first. */
export function causesOf(events: TraceEvent[], event: TraceEvent, countMax: number): TraceEvent[] {
  const causes: TraceEvent[] = [];
  let cause = eventWithId(events, event.cause);
  while (cause && causes.length < countMax) {
    causes.push(cause);
    cause = eventWithId(events, cause.cause);
  }
  return causes;
}
