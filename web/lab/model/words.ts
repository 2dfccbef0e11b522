// Puts events into words, and picks those that tell the story of a run.

import { labelOf, type Lane } from "./lanes";
import type { Messages } from "./messages";
import type { Refusals } from "./refusals";
import { isSuccess } from "./requests";
import { kindOf, REQUEST_KINDS } from "./schedule";
import { wordingOf } from "./services";
import type { Tone } from "./states";
import { roleAction } from "./terms";
import { field, type Header, type TraceEvent } from "./trace";

/** An event that the narration mentions. */
export interface Note {
  event: TraceEvent;
  time: number;
  tone: Tone;
}

interface Context {
  header: Header;
  lanes: Map<string, Lane>;
  messages: Messages;
  refusals: Refusals;
  staleReads: Set<TraceEvent>;
}

const ATTACK_STEPS = new Map([
  ["paid", "pays the seller with a coin that its private chain has already spent"],
  ["published", "publishes its private chain"],
  ["gave-up", "gives up the attack"],
  ["goods-delivered", "has seen enough confirmations and delivers the goods"],
  ["payment-reversed", "loses the payment: the coin was spent twice"],
]);

const ANSWERS = new Map([
  ["unknown", "no answer"],
  ["Commit", "committed"],
  ["Abort", "aborted"],
]);

const CLIENT_OUTCOMES = new Map([
  ["ok", "succeeds"],
  ["refused", "is refused"],
  ["unknown", "gets no answer; its outcome is unknown"],
]);

/** One sentence about an event, without a full stop. */
export function describe(event: TraceEvent, context: Context): string {
  const node = labelOf(context.lanes, event.node);
  const { kind, name, operation } = event;
  switch (kind) {
    case "spawn":
      return `${node} starts`;
    case "crash":
      return `${node} crashes`;
    case "restart":
      return `${node} restarts`;
    case "pause":
      return `${node} is paused`;
    case "resume":
      return `${node} resumes`;
    case "send":
    case "deliver":
    case "drop":
    case "dup":
      return describeMessage(event, context);
    case "role":
      return `${node} ${roleAction(context.header.protocol, name, field(event, "epoch"))}`;
    case "state":
      return describeState(event, context);
    case "apply":
      return `${node} applies the log up to slot ${field(event, "upto")}`;
    case "decide":
    case "disk_write":
      return operation === undefined ? `${node} writes to its log` : `${node} records ${name} for T${operation}`;
    case "disk_done":
      return `${node}'s write is durable`;
    case "invoke":
    case "return":
      return describeOperation(event, context);
    case "net":
      return name === "heal" ? "Faults end, and the final checks begin" : describeFault(name);
    case "violation":
      return `Violation of ${[name, field(event, "detail")].filter(Boolean).join(": ")}`;
    case "x.block":
      return describeBlock(node, event);
    case "x.holds":
      return `${node} holds ${field(event, "values").replaceAll(" ", " and ") || "nothing"} for ${name}`;
    case "x.attack":
      return `${node} ${ATTACK_STEPS.get(name) ?? name}`;
    default: {
      const wording = wordingOf(event, labelOf(context.lanes, event.peer));
      return wording ? `${node} ${wording.text}` : `${node}: ${kind.replace("x.", "").replace("_", " ")} ${name}`.trim();
    }
  }
}

export function describeFault(text: string): string {
  const [kind, target = ""] = text.split(" ");
  if (kind === "cut" && target.includes("|")) {
    return `Partition: ${target.replaceAll(",", " ").replaceAll("|", " │ ")}`;
  }
  if (kind === "timeout") {
    return `The timer of ${target} is made to fire`;
  }
  if (kind === "drop") {
    return `One message ${target.replace(">", " → ")} is dropped`;
  }
  if (kind === "operator") {
    return `The operator sets ${text.split("do=")[1]?.replace("-", " ")} for ${target}`;
  }
  if (kind === "member") {
    return `The operator asks to ${text.split("do=")[1]} ${target}`;
  }
  return `${isRequest(text) ? "Request" : "Fault"}: ${text.replace(" point=now", "")}`;
}

/** What an `invoke` asks, such as `put cart=milk`. Empty if the trace does not say. */
export function requestText(invoke: TraceEvent): string {
  if (invoke.name === "transaction") {
    return `transaction T${invoke.operation}`;
  }
  const [key, value] = [field(invoke, "key"), field(invoke, "value")];
  return key && `${invoke.name} ${key}${value && `=${value}`}`;
}

/** What a `return` answers: the values that were read, or else the outcome. */
export function answerText(result: TraceEvent, staleReads: Set<TraceEvent>): string {
  if ("values" in result.body) {
    const values = field(result, "values").replaceAll(" ", " and ") || "nothing";
    return staleReads.has(result) ? `${values} (stale)` : values;
  }
  return ANSWERS.get(result.name) ?? result.name;
}

export function isRequest(statement: string): boolean {
  return REQUEST_KINDS.includes(kindOf(statement));
}

function describeMessage(event: TraceEvent, { lanes, messages, refusals }: Context): string {
  const message = messages.byNumber.get(event.message ?? -1);
  const type = message?.type ?? (event.name || "a message");
  const from = labelOf(lanes, message ? message.send.node : event.kind === "deliver" ? event.peer : event.node);
  const to = labelOf(lanes, message ? message.send.peer : event.kind === "deliver" ? event.node : event.peer);
  const reason = message && refusals.get(message.send);
  const because = reason ? `, because ${reason}` : "";
  switch (event.kind) {
    case "send":
      return `${from} sends ${type} to ${to}${because}`;
    case "deliver":
      return `${to} receives ${type} from ${from}${because}`;
    default:
      return `${type} from ${from} to ${to} is ${event.kind === "drop" ? "lost" : "duplicated"}`;
  }
}

function describeBlock(node: string, event: TraceEvent): string {
  const holds = field(event, "holds");
  const where = event.name === "withheld" ? " in private" : "";
  return `${node} mines block ${field(event, "height")}${where}${holds && `, with the ${holds}`}`;
}

function describeState(event: TraceEvent, { lanes }: Context): string {
  const node = labelOf(lanes, event.node);
  if (event.peer !== undefined) {
    return `${node} marks ${labelOf(lanes, event.peer)} as ${event.name}`;
  }
  const height = field(event, "height");
  if (event.name === "reorganisation") {
    return `${node} switches to a chain with more work, of height ${height}, and undoes ${field(event, "disconnected")} of its blocks`;
  }
  return height === "" ? `${node} changes its state` : `${node} extends its chain to height ${height}`;
}

function describeOperation(event: TraceEvent, { lanes, staleReads }: Context): string {
  const { kind, name, node, peer, operation } = event;
  if (node === undefined) {
    const request = requestText(event);
    if (kind === "invoke") {
      return `A client sends request ${operation} to ${labelOf(lanes, peer)}${request && `: ${request}`}`;
    }
    return `Request ${operation} ${"values" in event.body ? `reads ${answerText(event, staleReads)}` : (CLIENT_OUTCOMES.get(name) ?? name)}`;
  }
  if (kind === "invoke") {
    return `${labelOf(lanes, node)} begins ${name === "transaction" ? requestText(event) : `a request: ${name}`}`;
  }
  const outcome = name === "Commit" || name === "Abort" ? `T${operation} ${name.toLowerCase()}s` : name;
  return `${labelOf(lanes, node)} answers the client: ${outcome}`;
}

export function findNotes(events: TraceEvent[], staleReads: Set<TraceEvent>, refusals: Refusals): Note[] {
  const notes: Note[] = [];
  /** What each node last said about itself or a peer, so that only changes are mentioned. */
  const lastSaid = new Map<string, string>();
  const scheduled = new Set<number | undefined>();
  for (const event of events) {
    if (event.kind === "invoke" && event.body.scheduled === true) {
      scheduled.add(event.operation);
    }
    let previous: string | undefined;
    if (event.kind === "role" || event.kind === "state") {
      const subject = `${event.kind} ${event.node} ${event.peer}`;
      previous = lastSaid.get(subject);
      lastSaid.set(subject, event.name);
    }
    const isScheduled = (event.node === undefined || event.kind === "invoke") && scheduled.has(event.operation);
    const ownTone = refusals.has(event) ? "bad" : noteTone(event, previous);
    const tone = isScheduled ? requestTone(event, staleReads) : ownTone;
    if (tone) {
      notes.push({ event, time: event.time, tone });
    }
  }
  return notes;
}

function requestTone(event: TraceEvent, staleReads: Set<TraceEvent>): Tone {
  return event.kind === "invoke" ? "plain" : isSuccess(event, staleReads) ? "good" : "bad";
}

function noteTone(event: TraceEvent, previous: string | undefined): Tone | undefined {
  const { kind, name, node } = event;
  switch (kind) {
    case "crash":
    case "violation":
    case "disk_fault":
      return "bad";
    case "restart":
    case "resume":
      return "good";
    case "net":
      // The crash, the action or the request itself follows.
      return /^(crash|operator) /.test(name) || isRequest(name) ? undefined : name === "heal" ? "good" : name.startsWith("member ") ? "plain" : "bad";
    case "role":
      return roleTone(name, previous);
    case "state":
      if (name === "alive") {
        return previous === undefined || previous === name ? undefined : "good";
      }
      return name === "tip" ? undefined : name === "dead" ? "bad" : "waiting";
    case "return":
      return node === undefined || !/^(Commit|Abort|refused)$/.test(name) ? undefined : name === "Commit" ? "good" : "bad";
    case "x.block":
      return name === "withheld" ? "hostile" : "plain";
    case "x.attack":
      return name === "payment-reversed" ? "bad" : name === "goods-delivered" ? "good" : "hostile";
    default: {
      const wording = wordingOf(event, "");
      return wording?.isRoutine ? undefined : wording?.tone;
    }
  }
}

function roleTone(role: string, previous: string | undefined): Tone | undefined {
  if (role === "leader" || role === "coordinator") {
    return "leader";
  }
  if (role === previous) {
    return undefined;
  }
  if (role.endsWith("candidate")) {
    return "waiting";
  }
  return previous === "leader" || previous === "coordinator" ? "plain" : undefined;
}
