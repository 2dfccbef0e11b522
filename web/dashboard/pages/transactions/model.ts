import type { Tone } from "../../components/basics";
import { words } from "../../lib/format";

export interface Branch {
  resource?: string;
  keyspace?: string;
  state: string;
  heuristic: boolean;
  error?: string;
}

export interface Event {
  at_ms: number;
  event: string;
}

export interface Transaction {
  id: string;
  /** Present if another user had the same `id`. */
  global_id?: string;
  state: string;
  finished: boolean;
  heuristic: boolean;
  in_doubt?: boolean;
  protocol: string;
  concurrency: string;
  began_at_ms: number | null;
  user?: string;
  reason?: { message: string };
  /** Once only the id and its outcome are kept, there are no branches and no events. */
  branches: Branch[];
  timeline?: Event[];
}

export function participant(branch: Branch): string {
  return branch.resource ?? branch.keyspace ?? "";
}

export function standing({ state, finished, heuristic, in_doubt }: Transaction): { tone: Tone; text: string } {
  if (in_doubt) {
    return { tone: "bad", text: "in doubt" };
  }
  if (heuristic) {
    return { tone: "bad", text: "heuristic damage" };
  }
  if (state === "committed") {
    return finished ? { tone: "good", text: "committed" } : { tone: "accent", text: "committing" };
  }
  if (state === "aborted") {
    return { tone: "warning", text: finished ? "aborted" : "aborting" };
  }
  return { tone: "accent", text: words(state) };
}
