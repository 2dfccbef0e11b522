// A consensus message's content for reading. A trace has it in Rust's debug format, in which an entry is a byte string.

import { valueAt } from "./observations";
import type { Run } from "./run";
import type { TraceEvent } from "./trace";

/** The trace may have cut a long message short, and its last byte string with it. */
const BYTE_STRING = /\bb"((?:[^"\\]|\\.)*)(?:"|\\?$)/g;

/** Replaces each entry by its commands, as the sender's log has them, and any other byte string by its size. */
export function readableContent({ observed }: Run, send: TraceEvent, text: string): string {
  const slots = observed.get(send.node ?? "")?.slots;
  // The log is recorded after the step that sends the message.
  const moment = { time: send.time, cursor: Infinity };
  let slot = firstSlot(text);
  return text.replace(/^\((.*?)\)?$/, "$1").replace(BYTE_STRING, (_, escaped: string) => {
    const commands = slot === undefined ? undefined : valueAt(slots?.get(slot++), moment)?.commands;
    return `‹${commands ?? `${escaped.replace(/\\(x..|.)/g, "_").length} bytes`}›`;
  });
}

/** Of a message that carries consecutive entries of its sender's log. */
function firstSlot(text: string): number | undefined {
  const previous = /\bprev: #(\d+),.* entries: \[/.exec(text)?.[1];
  const first = /\bfirst: #(\d+),.* accepted: \[/.exec(text)?.[1];
  if (previous !== undefined) {
    return Number(previous) + 1;
  }
  return first === undefined ? undefined : Number(first);
}
