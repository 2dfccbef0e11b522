// A guide is an ordinary run with a text for some of its moments. The terminal's fields are described in crates/cli/lab/src/guide.rs.

import type { Focus } from "../focus";
import type { Layer } from "../model/run";

export interface Step {
  title: string;
  text: string;
  /** Follows the text, and explains the page's pictures or controls. */
  hint?: string;
  /** Gives the step a run of its own, of the first protocol alone. */
  faults?: string[];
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
  /** The lines of the fault schedule. */
  faults: string[];
  versus?: string;
  steps: Step[];
}
