// Each protocol's own words. Traces use Raft's for roles, and those of the shared replication layer for its messages.

interface Role {
  name: string;
  /** What a node does when it takes the role, if "becomes NAME" would not say it. */
  action?: string;
}

interface Terms {
  epoch?: string;
  committed?: string;
  roles?: Record<string, Role>;
  messages?: Record<string, string>;
  /** An `Append` that brings a follower to the log with which its leader began the epoch. */
  synchronising?: string;
  timers?: Record<string, string>;
}

const RAFT: Terms = { epoch: "term", roles: { precandidate: { name: "precandidate", action: "has no leader and asks for support" } } };

const ROLES_IN_VIEWS: Record<string, Role> = {
  leader: { name: "primary" },
  follower: { name: "backup" },
  precandidate: { name: "timed out", action: "hears no primary and asks for a view change" },
  candidate: { name: "view change", action: "takes part in the view change" },
};

const ZAB: Terms = {
  roles: {
    precandidate: { name: "looking", action: "starts looking for a leader" },
    candidate: { name: "discovering", action: "is elected, and begins discovery" },
  },
  messages: { Vote: "Notification", Append: "Proposal", Appended: "Ack", Rejected: "Nack", Forward: "Request", Chunk: "Snap", ChunkAck: "SnapAck" },
  synchronising: "NewLeader",
};

const TERMS = new Map<string, Terms>([
  ["raft", RAFT],
  ["redis", RAFT],
  ["locks", RAFT],
  ["zab", ZAB],
  ["zookeeper", ZAB],
  [
    "multipaxos",
    {
      epoch: "ballot",
      committed: "chosen",
      roles: {
        leader: { name: "proposer" },
        follower: { name: "acceptor" },
        precandidate: { name: "canvassing", action: "hears no proposer and asks for support" },
        candidate: { name: "preparing", action: "begins phase 1" },
      },
      messages: { Append: "Accept", Appended: "Accepted", Rejected: "Nack", Commit: "Chosen" },
    },
  ],
  [
    "vsr",
    {
      epoch: "view",
      roles: ROLES_IN_VIEWS,
      messages: { Append: "Prepare", Appended: "PrepareOk", Rejected: "Nack", Forward: "Request" },
      synchronising: "StartView",
      timers: { election: "view change" },
    },
  ],
  ["pbft", { epoch: "view", roles: ROLES_IN_VIEWS }],
]);

/** Such as `term 2`. Empty if there is no epoch. */
export function epochText(protocol: string, epoch: string): string {
  // PBFT's messages count views from 0, and its epochs from 1.
  if (protocol === "pbft" && Number(epoch) > 0) {
    return `view ${Number(epoch) - 1}`;
  }
  return epoch === "" || epoch === "0" ? "" : `${TERMS.get(protocol)?.epoch ?? "epoch"} ${epoch}`;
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
