// What the nodes hold at one moment, as rows of cells: a replicated log, a journal of transactions or sagas, a member list, or a key with its version.

import type { Moment } from "./interventions";
import type { Lane } from "./lanes";
import { observedBy, valueAt } from "./observations";
import type { Run } from "./run";
import { countWhile } from "./search";
import { wordingOf } from "./services";
import { stateAt, type Tone } from "./states";
import { epochText } from "./terms";
import { field, type TraceEvent } from "./trace";

export interface Cell {
  text: string;
  note: string;
  description: string;
  /** A tone, or an epoch. */
  colour: Tone | number;
  /** Whether it is committed, decided, or declared dead. */
  isFinal: boolean;
}

export interface Holdings {
  legend: string;
  headings: string[];
  /** A node's cells, or the reason why none is in view. */
  row: (lane: Lane) => (Cell | undefined)[] | string;
}

/** The least width of a cell, in pixels. */
const SLOT_WIDTH = 122;
const RECORD_WIDTH = 122;
const MEMBER_WIDTH = 76;
const VERSION_WIDTH = 96;

/** The keys whose Merkle hashes a trace has. */
const HASHED_KEYS = ["cart", "a", "b"];

const WORDS_OF_VALUE = new Map([
  ["noop", "an empty entry"],
  ["conf", "the membership"],
  ["gap", "nothing yet"],
  ["lost", "a damaged record"],
]);

/** As much as fits into `width` pixels. Missing if the protocol holds none of these. */
export function holdingsAt(moment: Moment, width: number): Holdings | undefined {
  const { run } = moment;
  const columns = (cellWidth: number) => Math.max(1, Math.floor(width / cellWidth));
  if ([...run.observed.values()].some(({ bounds }) => bounds.length > 0)) {
    return logs(moment, columns(SLOT_WIDTH));
  }
  if (run.header.protocol === "swim") {
    return memberLists(moment, columns(MEMBER_WIDTH));
  }
  if ([...run.observed.values()].some(({ replica }) => replica.length > 0)) {
    return replicas(moment, columns(VERSION_WIDTH));
  }
  if (run.header.protocol === "saga") {
    return sagaJournals(moment, columns(RECORD_WIDTH));
  }
  return /^[23]pc/.test(run.header.protocol) ? journals(moment, columns(RECORD_WIDTH)) : undefined;
}

/** For each node, the events that its journal or its member list is made of. */
export function findRecords(lanes: Run["lanes"]): Map<string, TraceEvent[]> {
  const isRecord = ({ kind, operation, peer }: TraceEvent) =>
    kind === "restart" || (kind === "state" && peer !== undefined) || (["disk_write", "decide", "x.saga", "x.step"].includes(kind) && operation !== undefined);
  return new Map([...lanes.values()].map(({ id, events }) => [id, events.filter(isRecord)]));
}

/** The same slots of every log, up to the end of the longest. */
function logs(moment: Moment, columns: number): Holdings {
  const { observed, header } = moment.run;
  const end = Math.max(columns, ...[...observed.values()].map(({ bounds }) => valueAt(bounds, moment)?.last ?? 0));
  const start = end - columns + 1;
  const slots = Array.from({ length: columns }, (_, offset) => start + offset);
  const row = ({ id }: Lane) => {
    const node = observed.get(id);
    const { first = 1, last = 0, committed = 0 } = valueAt(node?.bounds, moment) ?? {};
    if (last < start) {
      return last === 0 ? "empty" : `← ends at slot ${last}`;
    }
    return slots.map((slot): Cell | undefined => {
      if (slot < first) {
        return { text: "", note: "ckpt", description: `slot ${slot}: in a checkpoint`, colour: "plain", isFinal: true };
      }
      const entry = slot <= last ? valueAt(node?.slots.get(slot), moment) : undefined;
      if (!entry) {
        return undefined;
      }
      const epoch = epochText(header.protocol, String(entry.epoch));
      const isFinal = slot <= committed;
      const parts = [entry.commands ?? WORDS_OF_VALUE.get(entry.value) ?? `commands ${entry.value}`, epoch, isFinal ? "committed" : "pending"];
      const colour = entry.epoch || (entry.value === "lost" ? "bad" : "plain");
      return { text: epoch.split(" ")[1] ?? "", note: entry.commands ?? entry.value, description: `slot ${slot}: ${parts.filter(Boolean).join(", ")}`, colour, isFinal };
    });
  };
  const [epochWord] = epochText(header.protocol, "1").split(" ");
  return { legend: `Log: each slot's ${epochWord} and command. Filled once the node knows that it is committed.`, headings: slots.map(String), row };
}

function journals(moment: Moment, columns: number): Holdings {
  const cell = ({ name, operation, body }: TraceEvent): Cell => {
    const outcome = /Commit|Abort/.exec(name.startsWith("Pre") ? "" : name)?.[0];
    const stage = name === "Prepared" && body.accepted === "Commit" ? "PreCommitted" : name;
    const colour = outcome ? (outcome === "Commit" ? "good" : "bad") : name.startsWith("Pre") ? "waiting" : "plain";
    return { text: `T${operation}`, note: stage.replace(/\W.*/, ""), description: `T${operation}: ${stage}`, colour, isFinal: outcome !== undefined };
  };
  const row = (lane: Lane) => recordsAt(moment, lane).filter(({ kind }) => kind !== "restart").slice(-columns).map(cell);
  return { legend: "Log: the last records that each node wrote. Green commits, and red aborts.", headings: Array<string>(columns).fill(""), row };
}

function sagaJournals(moment: Moment, columns: number): Holdings {
  const cell = (event: TraceEvent): Cell => {
    const { caption = event.name, tone = "plain" } = wordingOf(event, "") ?? {};
    return { text: `S${event.operation}`, note: caption, description: `S${event.operation}: ${caption}`, colour: tone, isFinal: true };
  };
  const row = (lane: Lane) => recordsAt(moment, lane).filter(({ kind }) => kind !== "restart").slice(-columns).map(cell);
  return { legend: "What the coordinator has recorded and each service has done, oldest first.", headings: Array<string>(columns).fill(""), row };
}

/** A hash is marked while two replicas that have the key disagree on it. */
function replicas(moment: Moment, columns: number): Holdings {
  const { lanes, observed } = moment.run;
  const states = new Map([...lanes.keys()].map((id) => [id, observedBy(observed.get(id)?.replica, moment).at(-1)]));
  const hashOf = (state: TraceEvent | undefined, key: string) => pairsOf(state?.body.hashes).find(([name]) => name === key)?.[1] ?? "";
  const headings = ["cart", "its version vector", ...HASHED_KEYS.map((key) => `hash for ${key}`)].slice(0, columns);
  const row = ({ id }: Lane) => {
    const state = states.get(id);
    const values = state ? field(state, "values").replaceAll(" ", " and ") : "";
    const vector = pairsOf(state?.body.vector).map((pair) => pair.join(":")).join(" ");
    const hashes = HASHED_KEYS.map((key): [string, Tone] => {
      const all = new Set([...states.values()].map((other) => hashOf(other, key)).filter(Boolean));
      return [hashOf(state, key), all.size > 1 ? "bad" : "good"];
    });
    const contents: [string, Tone][] = [[values, values.includes(" ") ? "waiting" : "plain"], [vector, "plain"], ...hashes];
    return contents.slice(0, columns).map(([note, colour], column): Cell | undefined =>
      note === "" ? undefined : { text: "", note, description: `${headings[column]}: ${note}`, colour, isFinal: true },
    );
  };
  return { legend: "A hash is that of the key's leaf in the Merkle tree. It is red while the replicas differ.", headings, row };
}

function pairsOf(value: unknown): [string, string][] {
  const entries = typeof value === "object" && value !== null ? Object.entries(value) : [];
  return entries.map(([name, item]) => [name, typeof item === "string" ? item : JSON.stringify(item)]);
}

/** Where not all members fit, those in doubt are shown first. */
function memberLists(moment: Moment, columns: number): Holdings {
  const lanes = [...moment.run.lanes.values()];
  const lists = new Map(lanes.map((lane) => [lane, opinionsAt(moment, lane)]));
  const isDoubted = ({ id }: Lane) => [...lists.values()].some((list) => (list.get(id)?.name ?? "alive") !== "alive");
  const shown = [...new Set([...lanes.filter(isDoubted), ...lanes])].slice(0, columns).sort((one, other) => one.row - other.row);
  const row = (lane: Lane) =>
    shown.map(({ id, label }): Cell | undefined => {
      const event = lists.get(lane)?.get(id);
      if (!event) {
        return undefined;
      }
      const { name } = event;
      const note = field(event, "incarnation");
      const colour = name === "alive" ? "good" : name === "suspect" ? "waiting" : "bad";
      return { text: name, note, description: `${label}: ${name}, incarnation ${note}`, colour, isFinal: colour === "bad" };
    });
  return { legend: "Member list: what each node has heard of the others, and of which incarnation.", headings: shown.map(({ label }) => label), row };
}

/** A member list lives in memory, so a crash empties it. */
function opinionsAt(moment: Moment, lane: Lane): Map<string | undefined, TraceEvent> {
  const isDown = stateAt(moment.run.histories.get(lane.id), moment.cursor).status === "down";
  const events = isDown ? [] : recordsAt(moment, lane);
  return new Map(events.slice(events.findLastIndex(({ kind }) => kind === "restart") + 1).map((event) => [event.peer, event]));
}

function recordsAt({ run, cursor }: Moment, { id }: Lane): TraceEvent[] {
  const records = run.records.get(id) ?? [];
  return records.slice(0, countWhile(records, ({ index }) => index < cursor));
}
