// Follows the cursors of a listing whose pages can be empty, until it has enough to show.

import { useEffect, useState } from "preact/hooks";
import { afterRightsChange, toApiError } from "./api";
import type { Polled } from "./poll";

const ENOUGH = 50;
/** A scan rests this long for each page that it has read, before it is repeated. */
const REST_MS = 3000;

export interface Page<Entry> {
  entries: Entry[];
  next: string | null;
}

export interface Scan<Entry> extends Page<Entry> {
  /** The pages read so far, while the first scan goes on. */
  progress?: number;
}

/** Scans from `start`, and afresh when `query` changes. */
export function useScan<Entry>(query: string, start: string, read: (cursor: string, signal: AbortSignal) => Promise<Page<Entry>>): Polled<Scan<Entry>> {
  const key = `${query} ${start}`;
  const [state, setState] = useState<Polled<Scan<Entry>> & { key?: string }>({});

  useEffect(() => {
    const stop = new AbortController();
    let timer: number | undefined;
    let pages = 1;
    const show = (polled: Polled<Scan<Entry>>) => stop.signal.aborted || setState({ ...polled, key });

    async function scan(isFirst: boolean) {
      let found = await read(start, stop.signal);
      for (; found.next !== null && found.entries.length < ENOUGH; pages += 1) {
        if (isFirst) {
          show({ data: { ...found, progress: pages } });
        }
        const { entries, next } = await read(found.next, stop.signal);
        found = { entries: [...found.entries, ...entries], next };
      }
      show({ data: found });
    }

    async function repeat(isFirst: boolean) {
      pages = 1;
      const error = isFirst || !document.hidden ? await scan(isFirst).catch(toApiError) : undefined;
      if (error) {
        show({ error });
      }
      if (error?.status === 403) {
        afterRightsChange(() => repeat(true), stop.signal);
      } else if (!stop.signal.aborted && error?.status !== 401) {
        timer = setTimeout(repeat, REST_MS * (error ? 1 : pages), Boolean(error));
      }
    }

    void repeat(true);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [key]);

  return state.key === key ? state : {};
}
