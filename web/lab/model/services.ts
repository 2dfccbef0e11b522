// The words and colours for the events of locks, sagas and the balancer.

import type { Tone } from "./states";
import { field, type TraceEvent } from "./trace";

export interface Wording {
  /** A sentence without its subject, which is the event's node. */
  text: string;
  /** For the diagram. */
  caption: string;
  tone: Tone;
  /** What the node shows from now on, if that changes. */
  detail?: string;
  /** Whether the narration leaves it out. */
  isRoutine?: boolean;
}

/** `peer` is the name of the event's peer. Missing for other kinds of event. */
export function wordingOf(event: TraceEvent, peer: string): Wording | undefined {
  switch (event.kind) {
    case "x.lock":
      return ofLock(event, peer);
    case "x.saga":
      return ofSaga(event);
    case "x.step":
      return ofStep(event);
    case "x.weight": {
      const weight = `weight ${field(event, "weight")}`;
      return { text: `gets the ${weight}`, caption: weight, tone: "plain", detail: weight };
    }
    case "x.pool":
      return event.name === "added"
        ? { text: `starts to use ${peer}`, caption: `adds ${peer}`, tone: "good" }
        : { text: `stops using ${peer}`, caption: `removes ${peer}`, tone: "bad" };
    default:
      return undefined;
  }
}

function ofLock(event: TraceEvent, peer: string): Wording | undefined {
  const [kind, fence, place] = [field(event, "kind"), field(event, "fence"), field(event, "place")];
  switch (event.name) {
    case "asks":
      return { text: `asks for the lock, as a ${kind} lock`, caption: "asks", tone: "plain", detail: "asks for the lock" };
    case "refused":
      return { text: "is refused its token, because the lock is held", caption: "refused", tone: "bad", detail: "token refused" };
    case "waits":
      return place === ""
        ? { text: "waits for the lock", caption: "waits", tone: "waiting", detail: "waits" }
        : { text: `is told that its ticket is in place ${place}`, caption: `place ${place}`, tone: "waiting", detail: `waits in place ${place}` };
    case "granted":
      return { text: `holds the lock, with fence ${fence}`, caption: `holds, fence ${fence}`, tone: "good", detail: `holds, fence ${fence}` };
    case "writes":
      return { text: `sends a write with fence ${fence}`, caption: `write, fence ${fence}`, tone: "plain" };
    case "written":
      return { text: `accepts the write of ${peer} with fence ${fence}`, caption: "", tone: "good", isRoutine: true };
    case "fenced":
      return { text: `refuses the write of ${peer}, whose fence ${fence} is stale`, caption: `refuses fence ${fence}`, tone: "bad" };
    case "expired":
      return { text: `applies the expiry of ${peer}'s lease, which deletes its key`, caption: `${peer}'s lease ends`, tone: "bad" };
    case "lost":
      return { text: "learns that its lease has run out", caption: "lock lost", tone: "bad", detail: "lost the lock" };
    case "gave-up":
      return { text: "gets no answer, and gives up", caption: "gives up", tone: "bad", detail: "gave up" };
    case "releases":
      return { text: "releases the lock", caption: "releases", tone: "plain", detail: "released" };
    default:
      return undefined;
  }
}

const SAGA_STATUSES = new Map<string, [string, Tone]>([
  ["submitted", ["submitted", "plain"]],
  ["aborting", ["compensating", "waiting"]],
  ["succeed", ["succeeded", "good"]],
  ["failed", ["rolled back", "bad"]],
]);

function ofSaga(event: TraceEvent): Wording {
  const [status, tone] = SAGA_STATUSES.get(event.name) ?? [event.name, "plain"];
  const reason = event.name === "aborting" ? ` (${field(event, "reason")})` : "";
  return { text: `records saga S${event.operation} as ${status}${reason}`, caption: status, tone, detail: `S${event.operation} ${status}` };
}

function ofStep(event: TraceEvent): Wording | undefined {
  const [saga, service] = [`S${event.operation}`, field(event, "service")];
  const change = (text: string, caption: string, tone: Tone) => ({ text, caption, tone, detail: `${saga} ${caption}` });
  switch (event.name) {
    case "booked":
      return change(`books the ${service} for ${saga}`, "booked", "good");
    case "refused":
      return change(`refuses to book the ${service} for ${saga}`, "refused", "bad");
    case "cancelled":
      return change(`cancels the ${service} of ${saga}`, "cancelled", "waiting");
    case "nothing-to-cancel":
      return change(`has nothing to cancel for ${saga}`, "nothing to undo", "plain");
    case "repeated":
      return { text: `gets a call for ${saga} again, and changes nothing`, caption: "repeat ignored", tone: "plain" };
    case "barred":
      return { text: `ignores an action of ${saga} that comes after its compensation`, caption: "too late", tone: "plain" };
    default:
      return undefined;
  }
}
