// Traces as the API gives them. Times are microseconds.

import { duration } from "../../lib/format";

export interface Summary {
  trace_id: string;
  service: string;
  name: string;
  start_unix_us: number;
  duration_us: number;
  span_count: number;
  reason: string | null;
  error: string | null;
  request_id: string | null;
}

export interface Listing {
  traces: Summary[];
  unreachable: string[];
  /** For each class of traces, the time before which some may be missing. */
  reach: Record<`${"error" | "slow" | "sampled" | "recent"}_unix_us`, number>;
}

export type Pairs = [key: string, value: string][];

export interface Span {
  span_id: string;
  depth: number;
  service: string;
  name: string;
  member: string | null;
  kind: string;
  offset_us: number;
  duration_us: number;
  /** Its own time on the critical path. */
  critical_us: number;
  error: string | null;
  attributes: Record<string, string>;
  events: { name: string; time_unix_us: number; attributes: Pairs }[];
  links: { trace_id: string; span_id: string; attributes: Pairs }[];
  resource: Pairs;
}

export interface Piece {
  span_id: string;
  offset_us: number;
  duration_us: number;
}

export interface Trace extends Summary {
  /** Why it may lack spans. */
  incomplete: { kind: string; message: string }[];
  /** Depth first, by start. */
  spans: Span[];
  critical_path: Piece[];
  /** The spans added up by name, longest on the critical path first. */
  operations: OperationTotal[];
}

/** All spans of one service and name, the dropped ones too. */
export interface OperationTotal {
  service: string;
  name: string;
  member: string | null;
  count: number;
  dropped_count: number;
  duration_us: number;
  critical_us: number;
}

export function micros(microseconds: number): string {
  return duration(microseconds / 1e6);
}
