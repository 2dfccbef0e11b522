// The faults and requests that can be added or ended at a moment of a run. Each returns the new schedule, or nothing if it does not apply.

import type { Cut } from "./cuts";
import type { Lane } from "./lanes";
import type { Run } from "./run";
import { nextMoment, withEnds, withFault, type Fault } from "./schedule";
import { countWhile } from "./search";
import { stateAt } from "./states";
import { MICROSECOND, MILLISECOND, SECOND } from "./time";
import type { TraceEvent } from "./trace";

/** How long a new fault lasts in a run that a violation ended before its fault phase did. */
const FALLBACK_DURATION = 10 * SECOND;
/** Longer than an election timeout or a lease. */
const PAUSE_DURATION = 2 * SECOND;
const LOCK_DURATION = 3 * SECOND;
/** The simulator does not end a crash of this length when its fault phase ends. */
const PERMANENT = 3600 * SECOND;
/** Several times what a backend needs for a request, and below the gateway's timeout. */
const SLOWDOWN = "400ms";
const WEIGHTS = [1, 3];

/** For each request that a protocol may take: its buttons, each with the statement's parameters and duration. */
const REQUEST_BUTTONS = new Map<string, [label: string, parameters: string, duration: number][]>([
  ["write", [["Write", "", 0]]],
  ["read", [["Read", "", 0]]],
  ["lock", ["Token", "Ticket", "Consensus"].map((kind) => [`${kind} lock`, ` kind=${kind.toLowerCase()}`, LOCK_DURATION])],
  ["saga", [["Start a saga", "", 0]]],
]);

/** A moment of a run. */
export interface Moment {
  run: Run;
  time: number;
  /** How many events have happened. */
  cursor: number;
}

/** A later fault would make the simulator postpone its final checks, which would change what has already been shown. */
export function acceptsFaults({ run, time }: Moment): boolean {
  return run.about !== undefined && nextMoment(time) < Math.min(run.faultPhaseEnd, run.end);
}

export function activeCuts({ run, time, cursor }: Moment): Cut[] {
  return run.cuts.filter((cut) => cut.event.index < cursor && time < cut.end);
}

/** The only coordinator of a textbook protocol stays down until it is restarted by hand. Its return would hide the flaw. */
export function crash(moment: Moment, chosen: Lane[]): string[] | undefined {
  const running = chosen.filter((lane) => !lane.isByzantine && !isDown(moment, lane));
  const isPermanent = moment.run.header.protocol.endsWith("-classic") && withRole(moment, running, "coordinator").length > 0;
  return adding(moment, running.map((lane) => `crash ${lane.member}`), isPermanent ? PERMANENT : Infinity);
}

/** What can be done to the chosen backends of a balancer, by the label of its button. */
export function backendChanges(moment: Moment, chosen: Lane[]): Record<string, string[] | undefined> {
  const backends = withRole(moment, active(moment, chosen), "backend").map(({ member }) => member);
  const weighings = WEIGHTS.map((weight) => [`Weight ${weight}`, adding(moment, backends.map((name) => `operator ${name} do=weight-${weight}`), 0)] as const);
  return { "Slow down": adding(moment, backends.map((name) => `slowcpu ${name} extra=${SLOWDOWN}`)), ...Object.fromEntries(weighings) };
}

export function pause(moment: Moment, chosen: Lane[]): string[] | undefined {
  return adding(moment, active(moment, chosen).map((lane) => `pause ${lane.member}`), PAUSE_DURATION);
}

/** Makes the next timer of each chosen node fire now. */
export function timeOut(moment: Moment, chosen: Lane[]): string[] | undefined {
  return adding(moment, active(moment, chosen).map((lane) => `timeout ${lane.member}`), 0);
}

/** A client's request to each chosen node, by the label of its button. `lacks` are the statements that the protocol does not take. */
export function requests(moment: Moment, chosen: Lane[], lacks: string[]): Record<string, string[] | undefined> {
  const taken = [...REQUEST_BUTTONS].filter(([kind]) => !lacks.includes(kind));
  const buttons = taken.flatMap(([kind, variants]) =>
    variants.map(([label, parameters, duration]) => {
      const statements = active(moment, chosen).map((lane) => `${kind} ${lane.member}${parameters}`);
      return [label, adding(moment, statements, duration)] as const;
    }),
  );
  return Object.fromEntries(buttons);
}

/** Loses the selected message at the moment when it would arrive. */
export function drop({ run }: Moment, selected: TraceEvent | undefined): string[] | undefined {
  const { send, outcome, isLost } = run.messages.byNumber.get(selected?.message ?? -1) ?? {};
  const [from, to] = [send?.node, send?.peer].map((id) => run.lanes.get(id ?? ""));
  if (!run.about || !outcome || isLost || !from || !to || from === to || from.isByzantine || to.isByzantine) {
    return undefined;
  }
  // Schedules count in microseconds, and another message may arrive over the same link in this one.
  const start = Math.floor(outcome.time / MICROSECOND) * MICROSECOND;
  const earlier = run.events.slice(countWhile(run.events, ({ time }) => time < start), outcome.index);
  const skip = earlier.filter(({ kind, node, message }) => kind === "deliver" && node === to.id && run.messages.byNumber.get(message ?? -1)?.send.node === from.id).length;
  const text = `drop ${from.member}>${to.member}${skip > 0 ? ` skip=${skip}` : ""}`;
  return start + MILLISECOND < run.faultPhaseEnd ? withFault(run.about.schedule, start, start + MILLISECOND, text) : undefined;
}

/** Separates the chosen nodes from the others. */
export function partition(moment: Moment, chosen: Lane[]): string[] | undefined {
  const honest = [...moment.run.lanes.values()].filter((lane) => !lane.isByzantine);
  const sides = [true, false].map((isChosen) => honest.filter((lane) => chosen.includes(lane) === isChosen));
  const shape = sides.map((side) => side.map((lane) => lane.member).join(",")).join("|");
  return adding(moment, sides.every((side) => side.length > 0) ? [`cut ${shape}`] : []);
}

export function restart(moment: Moment, chosen: Lane[]): string[] | undefined {
  const down = chosen.filter((lane) => isDown(moment, lane));
  return ending(moment, down.flatMap((lane) => shortenedCrash(moment, lane) ?? []));
}

export function heal(moment: Moment): string[] | undefined {
  const end = nextMoment(moment.time);
  return ending(moment, activeCuts(moment).flatMap(({ fault }) => (fault ? { ...fault, end } : [])));
}

/** The chosen nodes that are honest, and neither down nor paused. */
function active({ run, cursor }: Moment, chosen: Lane[]): Lane[] {
  return chosen.filter((lane) => !lane.isByzantine && stateAt(run.histories.get(lane.id), cursor).status === "up");
}

function withRole({ run, cursor }: Moment, lanes: Lane[], role: string): Lane[] {
  return lanes.filter((lane) => stateAt(run.histories.get(lane.id), cursor).role === role);
}

function isDown({ run, cursor }: Moment, lane: Lane): boolean {
  return stateAt(run.histories.get(lane.id), cursor).status === "down";
}

/** The fault that crashed this node, shortened so that the node restarts now. */
function shortenedCrash({ run, time, cursor }: Moment, lane: Lane): Fault | undefined {
  const crashed = lane.events.findLast((event) => event.kind === "crash" && event.index < cursor)?.time ?? 0;
  const crashes = run.faults.filter((fault) => ["crash", "wipe"].includes(fault.kind) && fault.time <= crashed);
  // A crash may wait for its crash point, and its duration counts from there.
  const lasting = crashes.filter((fault) => crashed + fault.end - fault.time > time);
  const cause =
    lasting.findLast((fault) => fault.target === lane.member) ??
    lasting.findLast((fault) => ["leader", "follower"].includes(fault.target));
  return cause && { ...cause, end: cause.time + nextMoment(time) - crashed };
}

/** Without a duration, new faults last until the fault phase ends. */
function adding(moment: Moment, faults: string[], duration = Infinity): string[] | undefined {
  const { run, time } = moment;
  if (!run.about || !acceptsFaults(moment) || faults.length === 0) {
    return undefined;
  }
  const start = nextMoment(time);
  const phaseEnd = Number.isFinite(run.faultPhaseEnd) ? run.faultPhaseEnd : start + FALLBACK_DURATION;
  const end = duration === PERMANENT ? start + duration : Math.min(start + duration, phaseEnd);
  return faults.reduce((schedule, text) => withFault(schedule, start, end, text), run.about.schedule);
}

function ending(moment: Moment, faults: Fault[]): string[] | undefined {
  const { about } = moment.run;
  return about && acceptsFaults(moment) && faults.length > 0 ? withEnds(about.schedule, faults) : undefined;
}
