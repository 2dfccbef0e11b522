// What the nodes hold at one moment, as rows of cells: a replicated log, a journal of transactions or sagas, a member list, or a key with its version.

import type { Moment } from "./interventions";
import type { Lane } from "./lanes";
import { valueAt, type Entry } from "./observations";
import { HASHED_KEYS, hasReplicas, hasWholeTrees, replicasAt } from "./replicas";
import type { Run } from "./run";
import { countWhile } from "./search";
import { wordingOf } from "./services";
import { stateAt, type Tone } from "./states";
import { committedWord, epochText } from "./terms";
import { field, type TraceEvent } from "./trace";

export interface Cell {
  text: string;
  note: string;
  description: string;
  /** A tone, or an epoch. */
  colour: Tone | number;
  /** Whether it is committed, decided, or declared dead. */
  isFinal: boolean;
  /** Whether it is a command that had no effect. */
  isRefused?: boolean;
}

export interface Holdings {
  legend: string;
  headings: string[];
  /** A node's cells, or the reason why none is in view. */
  row: (lane: Lane) => (Cell | undefined)[] | string;
}

/** The least width of a cell, in pixels. */
const SLOT_WIDTH = 132;
/** For guarded writes, and for the batches of PBFT. */
const WIDE_SLOT_WIDTH = 190;
const RECORD_WIDTH = 122;
const MEMBER_WIDTH = 76;
const VERSION_WIDTH = 104;

/** The different batches that one slot has in one epoch take these colours in turn. */
const CONFLICT_TONES: Tone[] = ["hostile", "waiting"];

const WORDS_OF_VALUE = new Map([
  ["noop", "an empty entry"],
  ["conf", "the membership"],
  ["gap", "nothing yet"],
  ["lost", "a damaged record"],
]);

const WORDS_OF_RECORD = new Map([
  ["Done(Commit)", "Committed"],
  ["Done(Abort)", "Aborted"],
]);

/** As much as fits into `width` pixels. Missing if the protocol holds none of these. */
export function holdingsAt(moment: Moment, width: number): Holdings | undefined {
  const { run } = moment;
  const columns = (cellWidth: number) => Math.max(1, Math.floor(width / cellWidth));
  if ([...run.observed.values()].some(({ bounds }) => bounds.length > 0)) {
    return logs(moment, columns(run.lock.queues.length > 0 || run.header.protocol === "pbft" ? WIDE_SLOT_WIDTH : SLOT_WIDTH));
  }
  if (run.header.protocol === "swim") {
    return memberLists(moment, columns(MEMBER_WIDTH));
  }
  if (hasReplicas(run)) {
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
  const entryOf = (id: string, slot: number) => {
    const node = observed.get(id);
    return slot <= (valueAt(node?.bounds, moment)?.last ?? 0) ? valueAt(node?.slots.get(slot), moment) : undefined;
  };
  const copies = new Map(slots.map((slot) => [slot, [...observed.keys()].flatMap((id) => entryOf(id, slot) ?? [])]));
  const row = ({ id }: Lane) => {
    const { first = 1, last = 0, committed = 0 } = valueAt(observed.get(id)?.bounds, moment) ?? {};
    if (last < start) {
      return last === 0 ? "empty" : `← ends at slot ${last}`;
    }
    return slots.map((slot): Cell | undefined => {
      if (slot < first) {
        return { text: "", note: "ckpt", description: `slot ${slot}: in a checkpoint`, colour: "plain", isFinal: true };
      }
      const entry = entryOf(id, slot);
      return entry && logCell(moment, { slot, entry, isCommitted: slot <= committed, copies: copies.get(slot) ?? [] });
    });
  };
  const [epochWord] = epochText(header.protocol, "1").split(" ");
  const legend = `Log: each slot's ${epochWord} and command. Filled once the node knows that it is ${committedWord(header.protocol)}.`;
  return { legend, headings: slots.map(String), row };
}

interface LogSlot {
  slot: number;
  entry: Entry;
  isCommitted: boolean;
  /** What all nodes hold in this slot. */
  copies: Entry[];
}

function logCell({ run, cursor }: Moment, { slot, entry, isCommitted, copies }: LogSlot): Cell {
  const { protocol } = run.header;
  const epoch = epochText(protocol, String(entry.epoch));
  const content = entry.commands ?? WORDS_OF_VALUE.get(entry.value) ?? `commands ${entry.value}`;
  const cell: Cell = {
    text: epoch.split(" ")[1] ?? "",
    note: entry.commands ?? entry.value,
    description: `slot ${slot}: ${[content, epoch, isCommitted ? committedWord(protocol) : "pending"].filter(Boolean).join(", ")}`,
    colour: entry.epoch || (entry.value === "lost" ? "bad" : "plain"),
    isFinal: isCommitted,
  };
  if (isCommitted && (run.lock.refusals.get(slot)?.index ?? Infinity) < cursor) {
    return { ...cell, text: "refused", description: `${cell.description}, refused`, colour: "bad", isRefused: true };
  }
  const ofEpoch = copies.filter((copy) => copy.epoch === entry.epoch && entry.epoch > 0);
  const batches = [...new Set(ofEpoch.map(({ value }) => value))];
  // Elsewhere, two leaders may share the number of an epoch.
  if (batches.length < 2 || protocol !== "pbft") {
    return cell;
  }
  const hasLookalike = ofEpoch.some(({ value, commands }) => value !== entry.value && commands !== undefined && commands === entry.commands);
  return {
    ...cell,
    note: hasLookalike ? `${cell.note} ${entry.value}` : cell.note,
    description: `${cell.description}, batch ${entry.value} of ${batches.length} for this slot`,
    colour: CONFLICT_TONES[batches.indexOf(entry.value) % CONFLICT_TONES.length] ?? "hostile",
  };
}

function journals(moment: Moment, columns: number): Holdings {
  const cell = ({ name, operation, body }: TraceEvent): Cell => {
    const outcome = /Commit|Abort/.exec(name.startsWith("Pre") ? "" : name)?.[0];
    const stage = name === "Prepared" && body.accepted === "Commit" ? "PreCommitted" : name;
    const colour = outcome ? (outcome === "Commit" ? "good" : "bad") : name.startsWith("Pre") ? "waiting" : "plain";
    const note = WORDS_OF_RECORD.get(stage) ?? stage.replace(/\W.*/, "");
    return { text: `T${operation}`, note, description: `T${operation}: ${stage}`, colour, isFinal: outcome !== undefined };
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

/** With the hashes of the leaves, unless the whole trees can be drawn. */
function replicas(moment: Moment, columns: number): Holdings {
  const held = replicasAt(moment);
  const hashed = hasWholeTrees(moment.run) ? [] : HASHED_KEYS;
  const headings = ["cart", "its version vector", ...hashed.map((key) => `hash for ${key}`)].slice(0, columns);
  const row = (lane: Lane) => {
    const { values = [], vector = "", leaves = [] } = held.get(lane) ?? {};
    const hashes = leaves.map(({ hash, differs }): [string, Tone] => [hash, differs ? "bad" : "good"]);
    const contents: [string, Tone][] = [[values.join(" and "), values.length > 1 ? "waiting" : "plain"], [vector, "plain"], ...hashes];
    return contents.slice(0, headings.length).map(([note, colour], column): Cell | undefined =>
      note === "" ? undefined : { text: "", note, description: `${headings[column]}: ${note}`, colour, isFinal: true },
    );
  };
  const legend = hashed.length > 0 ? "A hash is that of the key's leaf in the Merkle tree. It is red while the replicas differ." : "What each node holds of the key cart.";
  return { legend, headings, row };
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
