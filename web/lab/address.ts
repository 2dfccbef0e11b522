// The page's address, which holds the whole document: what to simulate, and where in it to look.
//
//   #protocol=raft&seed=1&faults=at+2s+for+1s+crash+n1&versus=zab&t=2.5&span=1
//   #guide=election&step=3
//   #file
//   #opened=run.jsonl

import { GUIDES, type Guide } from "./guides";
import { LAYERS, type Layer, type Position } from "./model/run";
import { SECOND } from "./model/time";

/** The flags of `althing sim` by name, and `faults`. A switch has an empty value. The server checks them. */
export type Flags = Record<string, string>;

export interface Simulation {
  flags: Flags;
  /** A second protocol to run under the same faults. */
  versus?: string | undefined;
}

export type Source =
  | ({ kind: "simulation" } & Simulation)
  | { kind: "guide"; guide: Guide; step: number }
  /** The trace that `althing lab` was started with. */
  | { kind: "file" }
  /** A file that was opened in the page. An address keeps only its name. */
  | { kind: "opened"; name: string; file?: File };

export interface View {
  position: Position;
  /** Which of two runs the position's event belongs to, from 0. */
  pane: number;
  /** The width of the diagram. Missing until a run suggests one. */
  span: number | undefined;
  hidden: Layer[];
}

export interface Address {
  source: Source;
  view: View;
}

const CHARACTERS_MAX = 64 * 1024;
const VIEW_KEYS = ["t", "event", "pane", "span", "hide"];
const HIDDEN_AT_FIRST: Layer[] = ["disk"];
export const START: View = { position: { time: 0 }, pane: 0, span: undefined, hidden: HIDDEN_AT_FIRST };

/** Throws an error that says what is wrong. An address that names nothing shows the server's file if it has one, or else the first guide. */
export function parseAddress(fragment: string, hasFile: boolean): Address {
  if (fragment.length > CHARACTERS_MAX) {
    throw new Error("the address is larger than the limit of 64 KiB");
  }
  const entries = [...new URLSearchParams(fragment.replace(/^#/, ""))];
  const values = new Map<string, string>();
  for (const [key, value] of entries) {
    if (values.has(key)) {
      throw new Error(`the address sets \`${key.slice(0, 40)}\` twice`);
    }
    values.set(key, value);
  }
  const named = entries.filter(([key]) => !VIEW_KEYS.includes(key));
  const source = parseSource(named.length === 0 && hasFile ? { file: "" } : Object.fromEntries(named));
  return { source, view: parseView(values, source.kind === "guide" ? viewOfStep(source.guide, source.step) : START) };
}

export function printAddress({ source, view }: Address): string {
  const entries = sourceEntries(source);
  entries.push(["t", String(view.position.time / SECOND)]);
  if (view.position.eventId !== undefined) {
    entries.push(["event", String(view.position.eventId)]);
  }
  if (view.pane > 0) {
    entries.push(["pane", String(view.pane + 1)]);
  }
  if (view.span !== undefined) {
    entries.push(["span", String(view.span / SECOND)]);
  }
  if (source.kind === "guide" || view.hidden.join() !== HIDDEN_AT_FIRST.join()) {
    entries.push(["hide", view.hidden.join()]);
  }
  return `#${encode(entries)}`;
}

/** Form encoding that leaves the punctuation of schedules readable. */
export function encode(entries: [string, string][]): string {
  const escape = (text: string) => encodeURIComponent(text).replace(/%(2C|3B|3D)/g, decodeURIComponent).replaceAll("%20", "+");
  return entries.map(([key, value]) => encodeURIComponent(key) + (value === "" ? "" : `=${escape(value)}`)).join("&");
}

/** What a source simulates; nothing for a file. */
export function simulationOf(source: Source): Simulation | undefined {
  if (source.kind !== "guide") {
    return source.kind === "simulation" ? source : undefined;
  }
  const { flags, faults, versus, steps } = source.guide;
  const own = steps[source.step]?.faults;
  return { flags: { ...flags, faults: (own ?? faults).join(";") }, versus: own ? undefined : versus };
}

export function viewOfStep(guide: Guide, step: number): View {
  const { at = 0, span = 1, hide = [] } = guide.steps[step] ?? {};
  return { position: { time: Math.round(at * SECOND) }, pane: 0, span: Math.round(span * SECOND), hidden: [...hide, "disk"] };
}

function parseSource(keys: Flags): Source {
  const names = Object.keys(keys);
  if (names.length === 0 || "guide" in keys) {
    rejectOthers(names, "guide", "step");
    const guide = GUIDES.find((guide) => keys.guide === undefined || guide.name === keys.guide);
    if (!guide) {
      throw new Error(`the address names an unknown guide; there are ${GUIDES.map((guide) => guide.name).join(", ")}`);
    }
    return { kind: "guide", guide, step: integer("step", keys.step ?? "1", guide.steps.length) - 1 };
  }
  if ("file" in keys) {
    rejectOthers(names, "file");
    return { kind: "file" };
  }
  if (keys.opened !== undefined) {
    rejectOthers(names, "opened");
    return { kind: "opened", name: keys.opened };
  }
  const { versus, ...flags } = keys;
  return { kind: "simulation", flags: { protocol: "raft", seed: "1", ...flags }, versus: versus || undefined };
}

function rejectOthers(names: string[], ...allowed: string[]): void {
  const other = names.find((name) => !allowed.includes(name));
  if (other !== undefined) {
    throw new Error(`the address has \`${other.slice(0, 40)}\`, which does not go with \`${allowed[0]}\``);
  }
}

function parseView(values: Map<string, string>, defaults: View): View {
  const parsed = <T>(key: string, parse: (text: string) => T) => {
    const text = values.get(key);
    return text === undefined ? undefined : parse(text);
  };
  return {
    position: {
      time: parsed("t", (text) => seconds("t", text)) ?? defaults.position.time,
      eventId: parsed("event", (text) => integer("event", text, Number.MAX_SAFE_INTEGER)),
    },
    pane: parsed("pane", (text) => integer("pane", text, 2) - 1) ?? defaults.pane,
    span: parsed("span", (text) => seconds("span", text)) ?? defaults.span,
    hidden: parsed("hide", layers) ?? defaults.hidden,
  };
}

function seconds(key: string, text: string): number {
  const value = Number(text);
  if (text.trim() === "" || !(value >= 0 && value * SECOND <= Number.MAX_SAFE_INTEGER)) {
    throw new Error(`\`${key}\` in the address must be a number of seconds, such as 2.5`);
  }
  return Math.round(value * SECOND);
}

function integer(key: string, text: string, most: number): number {
  const value = Number(text);
  if (!Number.isInteger(value) || value < 1 || value > most) {
    throw new Error(`\`${key}\` in the address must be a whole number from 1 to ${most}`);
  }
  return value;
}

function layers(text: string): Layer[] {
  const names = text.split(",").filter(Boolean);
  if (!names.every((name) => LAYERS.some((layer) => layer === name))) {
    throw new Error(`\`hide\` in the address must list some of ${LAYERS.join(", ")}`);
  }
  return LAYERS.filter((layer) => names.includes(layer));
}

function sourceEntries(source: Source): [string, string][] {
  switch (source.kind) {
    case "file":
      return [["file", ""]];
    case "opened":
      return [["opened", source.name]];
    case "guide":
      return Object.entries({ guide: source.guide.name, step: String(source.step + 1) });
    case "simulation":
      return Object.entries(source.versus ? { ...source.flags, versus: source.versus } : source.flags);
  }
}
