// Why a node refused a vote or a ballot. The message does not say, so the reason is what the trace shows of the node at that moment.

import { labelOf, type Lane } from "./lanes";
import { questionOf, type Message, type Messages } from "./messages";
import { valueAt, type Observed } from "./observations";
import { countWhile } from "./search";
import { stateAt, type History } from "./states";
import { epochText } from "./terms";
import { formatDuration, MILLISECOND } from "./time";
import { field, type Header, type TraceEvent } from "./trace";

/** By the sending of each refusal, its reason. Empty if the trace shows none. */
export type Refusals = Map<TraceEvent, string>;

interface Context {
  header: Header;
  events: TraceEvent[];
  lanes: Map<string, Lane>;
  histories: Map<string, History>;
  observed: Map<string, Observed>;
  messages: Messages;
}

/** How many of a voter's latest events are searched for a vote, or for a leader's message. A trace file could have any number. */
const LOOK_BACK = 200;

export function findRefusals(context: Context): Refusals {
  const refusals = context.messages.all.filter(({ isRefusal }) => isRefusal);
  return new Map(refusals.map(({ send }) => [send, send.name === "Vote" ? whyNoVote(send, context) : whyNoBallot(send, context)]));
}

function whyNoBallot(refusal: TraceEvent, { header, lanes }: Context): string {
  const node = labelOf(lanes, refusal.node);
  const [, number = "", proposer] = / epoch: e(\d+)(?:\.(\w+))?/.exec(field(refusal, "text")) ?? [];
  const epoch = epochText(header.protocol, number);
  return header.protocol === "multipaxos" ? `${node} has promised ${epoch} to ${labelOf(lanes, proposer)}` : `${node} is already in ${epoch}`;
}

function whyNoVote(refusal: TraceEvent, context: Context): string {
  const request = questionOf(refusal, context.events, context.messages.byNumber)?.send;
  if (!request) {
    return "";
  }
  const voter = labelOf(context.lanes, refusal.node);
  const [term, askedTerm] = [numberIn(refusal, "term"), numberIn(request, "term")];
  const isPreVote = field(request, "text").includes(" pre: true");
  const newerLog = describeNewerLog(refusal, request, context);
  if (newerLog) {
    return `the log of ${voter} is newer: ${newerLog}`;
  }
  if (term > askedTerm || (isPreVote && term === askedTerm)) {
    return `${voter} is already in term ${term}`;
  }
  const { role } = stateAt(context.histories.get(refusal.node ?? ""), refusal.index);
  if (role === "leader") {
    return `${voter} is the leader`;
  }
  if (role === "candidate" && !isPreVote) {
    return `${voter} has voted for itself in term ${term}`;
  }
  const recent = recentMessages(refusal, context);
  const isOwnVote = ({ send, isRefusal }: Message) => send.node === refusal.node && send.name === "Vote" && !isRefusal;
  const vote = recent.findLast((message) => isOwnVote(message) && field(message.send, "text").includes(` term: ${term}, pre: false`));
  if (vote && !isPreVote) {
    return `${voter} has voted for ${labelOf(context.lanes, vote.send.peer)} in term ${term}`;
  }
  const heard = recent.findLast(({ send }) => send.peer === refusal.node && /^\((Append|Heartbeat) /.test(field(send, "text")));
  const silence = heard && formatDuration(Math.ceil((refusal.time - heard.end) / MILLISECOND) * MILLISECOND);
  return heard ? `${voter} heard from the leader ${labelOf(context.lanes, heard.send.node)} only ${silence} ago` : "";
}

/** Raft compares the terms of the last entries, and then their slots. */
function describeNewerLog(refusal: TraceEvent, request: TraceEvent, { observed }: Context): string | undefined {
  const log = observed.get(refusal.node ?? "");
  const moment = { time: refusal.time, cursor: refusal.index };
  const slot = valueAt(log?.bounds, moment)?.last ?? 0;
  const term = valueAt(log?.slots.get(slot), moment)?.epoch ?? 0;
  const [askerTerm, askerSlot] = [numberIn(request, "last_term"), numberIn(request, "last")];
  const isNewer = term > askerTerm || (term === askerTerm && slot > askerSlot);
  return isNewer ? `it ends with term ${term} at slot ${slot}, and the candidate's with term ${askerTerm} at slot ${askerSlot}` : undefined;
}

/** Those that the node has sent or received before this event. */
function recentMessages({ node, index }: TraceEvent, { lanes, messages }: Context): Message[] {
  const events = lanes.get(node ?? "")?.events ?? [];
  const end = countWhile(events, (event) => event.index < index);
  const exchanges = events.slice(Math.max(0, end - LOOK_BACK), end).filter(({ kind }) => kind === "send" || kind === "deliver");
  return exchanges.flatMap(({ message }) => messages.byNumber.get(message ?? -1) ?? []);
}

function numberIn(send: TraceEvent, name: string): number {
  return Number(new RegExp(` ${name}: #?(\\d+)`).exec(field(send, "text"))?.[1]);
}
