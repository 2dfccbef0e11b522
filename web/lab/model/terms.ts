// Each protocol's own words. Traces use Raft's for roles, and those of the shared replication layer for its messages.

import terms from "../../../crates/cli/lab/guides/terms.json";

interface Role {
  name: string;
  /** What a node does when it takes the role, if "becomes NAME" would not say it. */
  action?: string;
}

interface Terms {
  epoch?: string;
  /** How far a trace's epochs are ahead of the protocol's own numbers. */
  epochOffset?: number;
  committed?: string;
  roles?: Record<string, Role>;
  messages?: Record<string, string>;
  /** An `Append` that brings a follower to the log with which its leader began the epoch. */
  synchronising?: string;
  timers?: Record<string, string>;
}

const TERMS = new Map<string, Terms>(Object.entries({ ...terms, redis: terms.raft, locks: terms.raft, "locks-unfenced": terms.raft, zookeeper: terms.zab }));

/** Such as `term 2`. Empty if there is no epoch. */
export function epochText(protocol: string, epoch: string): string {
  const { epoch: word = "epoch", epochOffset } = TERMS.get(protocol) ?? {};
  const number = epochOffset && Number(epoch) > 0 ? Number(epoch) - epochOffset : epoch;
  return epoch === "" || epoch === "0" ? "" : `${word} ${number}`;
}

export function committedWord(protocol: string): string {
  return TERMS.get(protocol)?.committed ?? "committed";
}

export function roleName(protocol: string, role: string): string {
  return lookUp(TERMS.get(protocol)?.roles, role)?.name ?? role;
}

/** A sentence without its subject, such as `becomes leader in term 2`. */
export function roleAction(protocol: string, role: string, epoch: string): string {
  const action = lookUp(TERMS.get(protocol)?.roles, role)?.action ?? `becomes ${roleName(protocol, role)}`;
  // A precandidate still has the epoch that it wants to leave.
  const where = role === "precandidate" ? "" : epochText(protocol, epoch);
  return where === "" ? action : `${action} in ${where}`;
}

/** `content` is the message as the trace has it. */
export function messageName(protocol: string, type: string, content: string): string {
  const { messages, synchronising } = TERMS.get(protocol) ?? {};
  if (synchronising && type === "Append" && isSynchronising(content)) {
    return synchronising;
  }
  return lookUp(messages, type) ?? type;
}

export function timerName(protocol: string, timer: string): string {
  return lookUp(TERMS.get(protocol)?.timers, timer) ?? timer;
}

/** The leader's initial log ends at `start`. The message begins before that, or only asks whether the follower has come so far. */
function isSynchronising(append: string): boolean {
  const [, previous, start] = / prev: #(\d+),.*? start: #(\d+),/.exec(append) ?? [];
  return Number(previous) < Number(start) || (start !== undefined && previous === start && append.includes(" entries: []"));
}

/** A trace file may call anything `constructor`. */
function lookUp<T>(table: Record<string, T> | undefined, name: string): T | undefined {
  return table && Object.hasOwn(table, name) ? table[name] : undefined;
}
