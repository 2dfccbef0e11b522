// Each node's state after every event that changes it. Going back in time is a look-up, never an undo.

import { labelOf, type Lane } from "./lanes";
import { countWhile } from "./search";
import { wordingOf } from "./services";
import { roleName } from "./terms";
import { field, type Trace, type TraceEvent } from "./trace";

/** What a colour means, in the ring, the diagram and the narration alike. */
export type Tone = "plain" | "leader" | "waiting" | "good" | "bad" | "hostile";

export interface NodeState {
  status: "off" | "up" | "down" | "paused";
  /** As the trace calls it. `roleName` has the protocol's own word. */
  role: string;
  /** The term, view or ballot of the role, if it has one. */
  epoch: string;
  /** What else matters in this protocol: the last slot applied, the prepared transactions, the tip of the chain, a key's values. */
  detail: string;
  detailTone: Tone;
  /** Whether it has voted for a transaction whose outcome it does not know. */
  isPrepared: boolean;
  /** The hash of its best block. */
  tip: string;
}

export interface Change {
  index: number;
  time: number;
  state: NodeState;
}

/** A stretch of a lane that looks the same. It ends where the next begins. */
export interface Band {
  time: number;
  tone: Tone;
  label: string;
  status: NodeState["status"];
}

export interface History {
  changes: Change[];
  bands: Band[];
}

const OFF: NodeState = { status: "off", role: "", epoch: "", detail: "", detailTone: "plain", isPrepared: false, tip: "" };

const TONE_OF_ROLE = new Map<string, Tone>([
  ["leader", "leader"],
  ["coordinator", "leader"],
  ["seller", "leader"],
  ["gateway", "leader"],
  ["candidate", "waiting"],
  ["precandidate", "waiting"],
  ["double-spender", "hostile"],
  ["selfish-miner", "hostile"],
]);

export function recordHistories(trace: Trace, lanes: Map<string, Lane>): Map<string, History> {
  const hasTransactions = trace.events.some((event) => event.kind === "role" && event.name === "coordinator");
  const pauses = unrecordedPauses(trace);
  const historyOf = (lane: Lane): History => {
    const tracker = new Tracker(trace.header.protocol, lanes, hasTransactions ? "participant" : "");
    const changes: Change[] = [];
    let state = OFF;
    const own = pauses.filter(({ name }) => name === `pause ${lane.member}` || name === "pause all");
    for (const event of own.length > 0 ? withPauses(lane.events, own) : lane.events) {
      const change = tracker.changeBy(event);
      // A trace may begin in the middle of a run, after the node has started.
      const isFirstSign = state.status === "off" && event.kind !== "drop";
      if (change || isFirstSign) {
        state = { ...state, ...(isFirstSign && { status: "up" }), ...change };
        changes.push({ index: event.index, time: event.time, state });
      }
    }
    return { changes, bands: bandsOf(changes, trace.header.protocol) };
  };
  return new Map([...lanes.values()].map((lane) => [lane.id, historyOf(lane)]));
}

/** Only consensus traces have `pause` and `resume` events. The others record just the fault. */
function unrecordedPauses({ header, events }: Trace): TraceEvent[] {
  return "setup" in header.options ? [] : events.filter(({ kind, name }) => kind === "net" && name.startsWith("pause "));
}

/** Shows a running node as paused from each of these faults until it next does something. */
function withPauses(events: TraceEvent[], faults: TraceEvent[]): TraceEvent[] {
  const actions = events.filter(({ kind }) => kind !== "drop");
  const added = faults.flatMap((fault) => {
    const count = countWhile(actions, ({ index }) => index < fault.index);
    const resume = actions.slice(count, count + 1).map((next) => ({ ...next, kind: "resume" }));
    return actions[count - 1]?.kind === "crash" ? [] : [{ ...fault, kind: "pause" }, ...resume];
  });
  return [...added, ...events].sort((one, other) => one.index - other.index);
}

/** The state once the first `cursor` events have happened. */
export function stateAt(history: History | undefined, cursor: number): NodeState {
  const changes = history?.changes ?? [];
  return changes[countWhile(changes, (change) => change.index < cursor) - 1]?.state ?? OFF;
}

export function toneOf(state: NodeState): Tone {
  if (state.status === "down") {
    return "bad";
  }
  return TONE_OF_ROLE.get(state.role) ?? (state.isPrepared ? "waiting" : "plain");
}

function bandsOf(changes: Change[], protocol: string): Band[] {
  const bands: Band[] = [];
  for (const { time, state } of changes) {
    const isBlocked = state.isPrepared && state.status === "up";
    const tone = isBlocked ? "waiting" : toneOf(state);
    const role = tone === "plain" ? "" : roleName(protocol, state.role);
    const label = state.status === "up" ? (isBlocked ? "prepared" : role) : state.status;
    if (bands.at(-1)?.label !== label) {
      bands.push({ time, tone, label, status: state.status });
    }
  }
  return bands;
}

/** Follows the events of one node, and remembers what its state does not show. */
class Tracker {
  /** The open transactions, and how far each has got. */
  private readonly prepared = new Map<number, string>();
  private lastOutcome: { operation: number; isCommit: boolean } | undefined;
  /** Transaction records count once they are durable. */
  private unsynced: TraceEvent[] = [];
  /** The peers that gossip does not hold to be alive. */
  private readonly doubts = new Map<string, string>();

  constructor(
    private readonly protocol: string,
    private readonly lanes: Map<string, Lane>,
    private readonly initialRole: string,
  ) {}

  changeBy(event: TraceEvent): Partial<NodeState> | undefined {
    switch (event.kind) {
      case "spawn":
      case "restart":
        return { status: "up", role: this.initialRole, epoch: "", ...(this.protocol.startsWith("locks") && { detail: "" }), ...this.forgetDoubts() };
      case "crash":
        this.unsynced = [];
        return { status: "down" };
      case "pause":
        return { status: "paused" };
      case "resume":
        return { status: "up" };
      case "role":
        return { role: event.name, epoch: field(event, "epoch") };
      case "apply":
        return this.protocol.startsWith("locks") ? undefined : { detail: `applied ${field(event, "upto")}` };
      case "state":
        if (event.peer === undefined) {
          return tipChange(event);
        }
        // A replica has room for one detail, and its values matter more.
        return this.protocol === "eventual" ? undefined : this.gossipChange(event.peer, event.name);
      case "x.holds":
        return valuesChange(event);
      case "disk_write":
        if (event.operation !== undefined) {
          this.unsynced.push(event);
        }
        return undefined;
      case "drop":
        return event.name === "Inquire" ? this.blockedChange(event) : undefined;
      case "disk_done":
        return this.transactionChange();
      default: {
        const { detail, tone } = wordingOf(event, "") ?? {};
        return detail === undefined ? undefined : { detail, detailTone: tone };
      }
    }
  }

  private forgetDoubts(): Partial<NodeState> {
    const hadDoubts = this.doubts.size > 0;
    this.doubts.clear();
    return hadDoubts ? { detail: "" } : {};
  }

  private gossipChange(peer: string, opinion: string): Partial<NodeState> {
    if (opinion === "alive") {
      this.doubts.delete(peer);
    } else {
      this.doubts.set(peer, opinion);
    }
    const [first] = this.doubts;
    if (!first) {
      return { detail: "all alive", detailTone: "plain" };
    }
    const isSuspicion = [...this.doubts.values()].every((doubt) => doubt === "suspect");
    const detail = withRest(`${labelOf(this.lanes, first[0])} ${first[1]}`, this.doubts.size - 1);
    return { detail, detailTone: isSuspicion ? "waiting" : "bad" };
  }

  /** A participant that has voted may not decide alone, and its question about the outcome has reached nobody. */
  private blockedChange({ operation = 0 }: TraceEvent): Partial<NodeState> | undefined {
    return this.prepared.has(operation) ? { detail: withRest(`T${operation} blocked`, this.prepared.size - 1), detailTone: "bad" } : undefined;
  }

  private transactionChange(): Partial<NodeState> | undefined {
    if (this.unsynced.length === 0) {
      return undefined;
    }
    for (const { name, body, operation = 0 } of this.unsynced.splice(0)) {
      if (name === "Prepared") {
        this.prepared.set(operation, body.accepted === "Commit" ? "pre-committed" : "prepared");
      } else if (name.startsWith("Done(")) {
        this.prepared.delete(operation);
        this.lastOutcome = { operation, isCommit: name === "Done(Commit)" };
      }
    }
    const { prepared, lastOutcome: last } = this;
    const [[oldest, stage] = [Infinity, ""]] = prepared;
    const isPrepared = prepared.size > 0;
    // A transaction that others have overtaken is the one to watch, and so is its outcome when it comes.
    if (last && (!isPrepared || (last.operation < oldest && prepared.size > 1))) {
      const outcome = `T${last.operation} ${last.isCommit ? "committed" : "aborted"}`;
      return { detail: withRest(outcome, prepared.size), detailTone: last.isCommit ? "good" : "bad", isPrepared };
    }
    return isPrepared ? { detail: withRest(`T${oldest} ${stage}`, prepared.size - 1), detailTone: "waiting", isPrepared } : undefined;
  }
}

function tipChange(event: TraceEvent): Partial<NodeState> | undefined {
  const tip = field(event, "tip");
  return tip === "" ? undefined : { tip, detail: `height ${field(event, "height")} · ${tip.slice(-4)}` };
}

function valuesChange(event: TraceEvent): Partial<NodeState> {
  const values = field(event, "values");
  const hasSiblings = values.includes(" ");
  return { detail: values && `${event.name}: ${values}`, detailTone: hasSiblings ? "waiting" : "plain" };
}

function withRest(first: string, restCount: number): string {
  return restCount === 0 ? first : `${first} +${restCount}`;
}
