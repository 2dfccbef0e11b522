// A guide is an ordinary run with a text for some of its moments.

import type { Focus } from "../focus";
import type { Layer } from "../model/run";

export interface Step {
  title: string;
  text: string;
  /** The moment to show, in seconds. */
  at: number;
  /** The width of the diagram, in seconds. */
  span: number;
  hide?: Layer[];
  /** What the text is about. */
  focus: Focus;
  /** The same in the second run, if the guide has one. */
  versusFocus?: Focus;
}

export interface Guide {
  /** Its name in an address. */
  name: string;
  title: string;
  flags: Record<string, string>;
  versus?: string;
  steps: Step[];
}

/** Slow enough that messages are seen to travel. */
export const NETWORK = "net delay=15ms..25ms";
