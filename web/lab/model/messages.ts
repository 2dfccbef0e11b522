// Pairs each send with its delivery or loss, and sorts messages into the layers of the diagram.

import { countWhile } from "./search";
import { messageName } from "./terms";
import { MILLISECOND } from "./time";
import { eventWithId, field, type Trace, type TraceEvent } from "./trace";

export const MESSAGE_LAYERS = ["election", "request", "reply", "background"] as const;
export type MessageLayer = (typeof MESSAGE_LAYERS)[number];

export interface Message {
  /** In the words of its protocol. */
  type: string;
  layer: MessageLayer;
  send: TraceEvent;
  /** Its first delivery, or its loss. Missing if the trace ends first. */
  outcome: TraceEvent | undefined;
  isLost: boolean;
  /** Whether it refuses a vote, or a leader whose epoch is too low. */
  isRefusal: boolean;
  /** When it arrives, or would have. */
  end: number;
}

export interface Messages {
  /** In the order of sending. */
  all: Message[];
  byNumber: Map<number, Message>;
  /** For each message, the latest end of it and all before it. */
  latestEnd: Float64Array;
  typicalDelay: number;
}

/** A type that matches nothing here is a request. */
const LAYER_OF_TYPE: [MessageLayer, RegExp][] = [
  ["background", /^(Heartbeat|Status$|Tip$|GetBlocks$|Exchange)/],
  ["election", /^(RequestVote|Vote([ :]|$)|Canvass|Support|Promise|TimeoutNow|Query|(Get|New)?State$|Propose|Inquire)|View|Epoch/],
  ["reply", /^(Appended|Accepted|Rejected|Vote\(|Done|PreCommitted|N?[Aa]ck$|ReadAnswer|Fetched|ChunkAck|Renewed|Response$|Success$|Failure$)/],
];

/** The comparison of Merkle trees, which counts as recovery. */
const EVENTUAL_REPAIRS = ["ListHashes", "Hashes", "ListKeys", "Keys", "Pull", "Pulled"];
/** What an eventual keyspace sends for its clients. The rest is hand-over and the removal of tombstones. */
const EVENTUAL_REQUESTS = ["Fetch", "Apply", "Store"];
const EVENTUAL_REPLIES = ["Fetched", "Applied", "Refused", "Stored"];

export function pairMessages({ header, events }: Trace): Messages {
  const all: Message[] = [];
  const byNumber = new Map<number, Message>();
  const layers = new Map<string, MessageLayer>();
  for (const event of events) {
    if (event.message === undefined) {
      continue;
    }
    const known = byNumber.get(event.message);
    if (event.kind === "send") {
      const isOutbid = refusesEpoch(event, events, byNumber);
      const isVoteRefused = event.name === "Vote" && field(event, "text").includes(" granted: false");
      const type = isOutbid ? "Rejected" : typeOf(event) + (isVoteRefused ? ": no" : "");
      const layer = layers.get(type) ?? layerOf(type, header.protocol);
      layers.set(type, layer);
      const name = messageName(header.protocol, type, field(event, "text"));
      const message = { type: name, layer, send: event, outcome: undefined, isLost: false, isRefusal: isOutbid || isVoteRefused, end: event.time };
      all.push(message);
      byNumber.set(event.message, message);
    } else if (known && isOutcomeOf(event, known)) {
      known.outcome = event;
      known.isLost = event.kind === "drop";
      known.end = event.time;
    }
  }
  const typicalDelay = medianDelay(all);
  const latestEnd = new Float64Array(all.length);
  all.forEach((message, index) => {
    // A message that is lost at once still has to be seen leaving.
    if (!message.outcome || (message.isLost && message.end === message.send.time)) {
      message.end += typicalDelay;
    }
    latestEnd[index] = Math.max(message.end, latestEnd[index - 1] ?? 0);
  });
  return { all, byNumber, latestEnd, typicalDelay };
}

/** The messages that are under way at some moment from `from` to `to`. */
export function messagesBetween({ all, latestEnd }: Messages, from: number, to: number): Message[] {
  const first = countWhile(latestEnd, (end) => end < from);
  const end = countWhile(all, (message) => message.send.time <= to);
  return all.slice(first, end).filter((message) => message.end >= from);
}

/** The message on whose arrival this one was sent. */
export function questionOf(send: TraceEvent, events: TraceEvent[], byNumber: Map<number, Message>): Message | undefined {
  const cause = eventWithId(events, send.cause);
  return cause?.kind === "deliver" ? byNumber.get(cause.message ?? -1) : undefined;
}

/** A node refuses an old epoch with the message that otherwise answers a heartbeat, and names its own epoch in it. */
function refusesEpoch(send: TraceEvent, events: TraceEvent[], byNumber: Map<number, Message>): boolean {
  const own = /^\(HeartbeatAck \{ epoch: (\S+),/.exec(field(send, "text"))?.[1];
  const question = own === undefined ? undefined : questionOf(send, events, byNumber);
  const asked = question && /\b(?:epoch|ballot): (\S+),/.exec(field(question.send, "text"))?.[1];
  return asked !== undefined && asked !== own;
}

/** A duplicated message counts as delivered if any copy is. */
function isOutcomeOf({ kind }: TraceEvent, { outcome, isLost }: Message): boolean {
  return outcome ? kind === "deliver" && isLost : kind === "deliver" || kind === "drop";
}

/** Consensus traces name a message's envelope, and give the rest as text. */
function typeOf(send: TraceEvent): string {
  const text = field(send, "text");
  switch (send.name) {
    case "Common":
      return /^\((\w+)/.exec(text)?.[1] ?? send.name;
    case "Message":
      return /body: (?:Votes\(\[\()?(\w+)/.exec(text)?.[1] ?? send.name;
    default:
      return text.includes(" pre: true") ? `${send.name} (pre)` : send.name || "message";
  }
}

function layerOf(type: string, protocol: string): MessageLayer {
  if (protocol === "eventual") {
    if (EVENTUAL_REPAIRS.includes(type)) {
      return "election";
    }
    return EVENTUAL_REQUESTS.includes(type) ? "request" : EVENTUAL_REPLIES.includes(type) ? "reply" : "background";
  }
  if (protocol === "multipaxos" && type === "Prepare") {
    return "election";
  }
  if (protocol === "pbft" && ["Prepare", "Commit", "Executed", "State"].includes(type)) {
    return "reply";
  }
  return LAYER_OF_TYPE.find(([, pattern]) => pattern.test(type))?.[0] ?? "request";
}

function medianDelay(messages: Message[]): number {
  const delivered = messages.filter((message) => message.outcome && !message.isLost);
  const delays = Float64Array.from(delivered, (message) => message.end - message.send.time).sort();
  return delays[delays.length >> 1] || MILLISECOND;
}
