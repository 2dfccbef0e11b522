// Keeps a component's data fresh.

import { useEffect, useRef, useState } from "preact/hooks";
import { afterRightsChange, type ApiError, get, toApiError } from "./api";

export interface Polled<T> {
  /** The latest answer. It outlasts an outage, but not a refusal. */
  data?: T;
  error?: ApiError;
}

/**
 * Reads `path` every `intervalMs`, one request at a time, while the tab is visible. While `isPaused`, it reads only a path that it has
 * no answer for. Once it is denied, it waits for a change of rights. A null path reads nothing.
 */
export function usePoll<T>(path: string | null, intervalMs: number, isPaused = false): Polled<T> {
  const [state, setState] = useState<Polled<T> & { path?: string }>({});
  const paused = useRef(isPaused);
  paused.current = isPaused;

  useEffect(() => {
    if (path === null) {
      return undefined;
    }
    const stop = new AbortController();
    let timer: number | undefined;
    let latest: Polled<T> | undefined;

    const poll = async () => {
      const started = performance.now();
      if (!latest || !(document.hidden || paused.current)) {
        latest = await refresh(path, latest?.data, stop.signal);
        if (stop.signal.aborted) {
          return;
        }
        setState({ ...latest, path });
      }
      if (latest.error?.status === 403) {
        latest = undefined;
        afterRightsChange(poll, stop.signal);
      } else if (latest.error?.status !== 401) {
        timer = setTimeout(poll, started + intervalMs - performance.now());
      }
    };

    void poll();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [path, intervalMs]);

  return state.path === path ? state : {};
}

async function refresh<T>(path: string, previous: T | undefined, signal: AbortSignal): Promise<Polled<T>> {
  try {
    return { data: await get<T>(path, signal) };
  } catch (thrown) {
    const error = toApiError(thrown);
    const isOutage = error.status === 0 || error.status >= 500;
    return { data: isOutage ? previous : undefined, error };
  }
}

/** The last `length` results of `step`, which is given each new value and the one before it. */
export function useSteps<T, Step>(value: T | undefined, length: number, step: (before: T, after: T) => Step): Step[] {
  const seen = useRef<{ value?: T; steps: Step[] }>({ steps: [] });
  const { value: before, steps } = seen.current;
  if (value !== undefined && value !== before) {
    seen.current = { value, steps: before === undefined ? steps : [...steps, step(before, value)].slice(-length) };
  }
  return seen.current.steps;
}
