// What the text of a guide's step is about. A pane highlights it: the elements get the attribute `data-focus`.

import { createContext } from "preact";
import { useContext, useMemo } from "preact/hooks";

export interface Focus {
  /** Nodes of the ring, such as `n2`. */
  nodes?: string[];
  /** Arrows of the diagram: `Prepare`, or `n1>n2 Prepare` for one link. */
  messages?: string[];
  /** Cells, requests, blocks and the like, each by a part of its description: `put cart=milk`, or `n2 slot 4` for one cell. */
  items?: string[];
}

/** Each returns the entry of the focus that names the thing, if there is one. */
export interface Highlights {
  node: (label: string) => string | undefined;
  message: (from: string, to: string, type: string) => string | undefined;
  item: (description: string) => string | undefined;
}

export const FocusContext = createContext<Focus | undefined>(undefined);

export function useFocus(): Highlights {
  const focus = useContext(FocusContext);
  return useMemo<Highlights>(
    () => ({
      node: (label) => focus?.nodes?.find((entry) => entry === label),
      message: (from, to, type) => focus?.messages?.find((entry) => entry === type || entry === `${from}>${to} ${type}`),
      item: (description) => focus?.items?.find((entry) => description.includes(entry)),
    }),
    [focus],
  );
}
