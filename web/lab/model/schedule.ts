// Reads and edits a fault schedule, in the canonical spelling that the server returns.

import { MICROSECOND, MILLISECOND } from "./time";

export interface Fault {
  /** Its position among the schedule's statements. */
  statement: number;
  time: number;
  end: number;
  /** Such as `crash n1 point=now`, which is also the name of its `net` event in the trace. */
  text: string;
  kind: string;
  target: string;
}

export const REQUEST_KINDS = ["write", "read", "lock", "saga"];

const TIMED = /^at ([\d.]+)ms for ([\d.]+)ms ((\S+) (\S+).*)$/;

export function faultsOf(statements: string[]): Fault[] {
  return statements.flatMap((line, statement) => {
    const [, at, lasts, text, kind = "", target = ""] = TIMED.exec(line) ?? [];
    if (text === undefined) {
      return [];
    }
    const time = Math.round(Number(at) * MILLISECOND);
    return { statement, time, end: time + Math.round(Number(lasts) * MILLISECOND), text, kind, target };
  });
}

/** Such as `crash` or `net`, in any spelling of the statement. */
export function kindOf(statement: string): string {
  const words = statement.trim().split(/\s+/);
  return words[words[0] === "at" ? 4 : 0] ?? "";
}

/** The lines that a person typed, comments included, so that an error's line number fits. In an address, a semicolon would end the line. */
export function typedLines(text: string): string[] {
  return text.trimEnd().split("\n").map((line) => line.replace(/#.*/, (comment) => comment.replaceAll(";", ",")));
}

/** The statements of a schedule as a trace's header has it. */
export function statementsOf(text: string): string[] {
  const lines = text.split("\n").map((line) => line.replace(/#.*/, "").trim());
  return lines.filter((line) => line !== "");
}

/** When a change that is asked for at `now` takes effect: late enough to leave all that was shown as it is. */
export function nextMoment(now: number): number {
  return (Math.floor(now / MILLISECOND) + 1) * MILLISECOND;
}

export function withFault(statements: string[], time: number, end: number, text: string): string[] {
  return [...statements, timedStatement(time, end, text)];
}

/** Makes each of these faults end at its `end`. */
export function withEnds(statements: string[], faults: Fault[]): string[] {
  return statements.map((line, statement) => {
    const fault = faults.find((fault) => fault.statement === statement);
    return fault ? timedStatement(fault.time, fault.end, fault.text) : line;
  });
}

function timedStatement(time: number, end: number, text: string): string {
  const span = (duration: number) => `${Math.ceil(duration / MICROSECOND) / 1000}ms`;
  return `at ${span(time)} for ${span(end - time)} ${text}`;
}
