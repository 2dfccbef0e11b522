// Each protocol's own words for what traces call epochs, leaders and followers.

const EPOCH_WORDS = new Map([
  ["raft", "term"],
  ["redis", "term"],
  ["locks", "term"],
  ["multipaxos", "ballot"],
  ["vsr", "view"],
]);

const ROLES_IN_VIEWS = new Map([
  ["leader", "primary"],
  ["follower", "backup"],
]);

/** Such as `term 2`. Empty if there is no epoch. */
export function epochText(protocol: string, epoch: string): string {
  // PBFT's messages count views from 0, and its epochs from 1.
  if (protocol === "pbft" && Number(epoch) > 0) {
    return `view ${Number(epoch) - 1}`;
  }
  return epoch === "" || epoch === "0" ? "" : `${EPOCH_WORDS.get(protocol) ?? "epoch"} ${epoch}`;
}

export function roleName(protocol: string, role: string): string {
  return (protocol === "pbft" || protocol === "vsr" ? ROLES_IN_VIEWS.get(role) : undefined) ?? role;
}
