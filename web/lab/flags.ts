// Carries the flags of a run over to another protocol.

import type { Flags } from "./address";
import { kindOf, REQUEST_KINDS } from "./model/schedule";
import type { Protocol } from "./server";

const COMMON = ["seed", "nodes", "faults"];
/** A calm cluster with few clients, whose messages can be told apart. */
const READABLE: Flags = { baseline: "", clients: "1" };

/** Keeps what `protocol` takes, and fills in readable settings where the run had none of its kind. */
export function flagsFor(protocol: Protocol, flags: Flags, protocols: Protocol[]): Flags {
  const previous = protocols.find(({ name }) => name === flags.protocol);
  const isSameKind = previous?.flags.join() === protocol.flags.join();
  const wanted = Object.entries({ ...withScheduleFor(protocol, flags), ...(!isSameKind && READABLE) });
  const kept = wanted.filter(([name]) => COMMON.includes(name) || protocol.flags.includes(name));
  const nodes: Flags = Number(flags.nodes) > protocol.nodesMax ? { nodes: String(protocol.nodesMax) } : {};
  const result: Flags = { protocol: protocol.name, ...Object.fromEntries(kept), ...nodes };
  return "scripted" in result ? scripted(result) : result;
}

/** Leaves out the statements that `protocol` lacks. If no request is left of a script, random clients take its place. */
function withScheduleFor({ lacks }: Protocol, flags: Flags): Flags {
  const statements = flags.faults?.split(";");
  const kept = statements?.filter((statement) => !lacks.includes(kindOf(statement)));
  const hasRequests = (list: string[] = []) => list.some((statement) => REQUEST_KINDS.includes(kindOf(statement)));
  const result = withFlag(flags, "faults", kept?.join(";"));
  return hasRequests(statements) && !hasRequests(kept) ? withFlag(result, "scripted", undefined) : result;
}

/** Turns the random clients off, so that only the schedule makes requests. */
export function scripted(flags: Flags): Flags {
  return withFlag(withFlag(flags, "clients", undefined), "scripted", "");
}

/** Sets a flag, or removes it if there is no value. */
export function withFlag(flags: Flags, name: string, value: string | undefined): Flags {
  const others = Object.fromEntries(Object.entries(flags).filter(([other]) => other !== name));
  return value === undefined ? others : { ...flags, [name]: value };
}
