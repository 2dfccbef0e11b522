// Loads the runs of a source. The previous runs stay on the page until the new ones are there.

import { useEffect, useState } from "preact/hooks";
import { simulationOf, type Simulation, type Source } from "./address";
import { flagsFor } from "./flags";
import type { Run } from "./model/run";
import { openTrace, ServerDownError, simulate, type Protocol } from "./server";

export interface Runs {
  runs: Run[];
  /** Why there are no runs, or why the second is missing. */
  error: string | undefined;
  isLoading: boolean;
}

type Loaded = Omit<Runs, "isLoading"> & { isServerDown?: boolean };

const RETRY_DELAY_MS = 1000;

export function useRuns(source: Source, protocols: Protocol[]): Runs {
  const simulation = simulationOf(source);
  const key = simulation ? JSON.stringify([simulation.flags, simulation.versus]) : source;
  const [loaded, setLoaded] = useState<Loaded & { key?: unknown }>({ runs: [], error: undefined });
  useEffect(() => {
    const abort = new AbortController();
    const attempt = async () => {
      const result = await load(source, protocols, abort.signal);
      if (abort.signal.aborted) {
        return;
      }
      setLoaded({ ...result, key });
      if (result.isServerDown) {
        setTimeout(() => void attempt(), RETRY_DELAY_MS);
      }
    };
    void attempt();
    return () => abort.abort();
  }, [key]);
  const isLoading = loaded.key !== key;
  return { runs: loaded.runs, error: isLoading ? undefined : loaded.error, isLoading };
}

async function load(source: Source, protocols: Protocol[], signal: AbortSignal): Promise<Loaded> {
  if (source.kind === "opened" && !source.file) {
    return { runs: [], error: `this address does not contain the trace \`${source.name}\`: open the file again` };
  }
  const simulation = simulationOf(source);
  const file = source.kind === "opened" ? source.file : undefined;
  const runs: Run[] = [];
  try {
    const first = await (simulation ? simulate(simulation.flags, signal) : openTrace(file, signal));
    runs.push(first);
    if (simulation?.versus) {
      runs.push(await simulateBeside(first, simulation, protocols, signal));
    }
    return { runs, error: undefined };
  } catch (error) {
    const subject = runs.length > 0 ? simulation?.versus?.slice(0, 40) : file?.name;
    const reason = error instanceof Error ? error.message : String(error);
    return { runs, error: subject ? `${subject}: ${reason}` : reason, isServerDown: error instanceof ServerDownError };
  }
}

/** Runs the second protocol with the nodes and faults of the first run, even if its seed chose them. */
function simulateBeside(first: Run, { flags, versus }: Simulation, protocols: Protocol[], signal: AbortSignal): Promise<Run> {
  const protocol = protocols.find(({ name }) => name === versus);
  if (!protocol) {
    throw new Error(`no such protocol; there are ${protocols.map(({ name }) => name).join(", ")}`);
  }
  const same = { nodes: String(first.header.nodes.length), ...flags, faults: first.about?.schedule.join(";") ?? "" };
  return simulate(flagsFor(protocol, same, protocols), signal);
}
