// Unsaved edits. Each stays with its key while the user looks at other keys and pages, until it is saved or discarded.

import { useState } from "preact/hooks";
import { onCredentialsChange } from "../../lib/api";
import type { Version } from "./editor";
import type { Position } from "./view";

export interface Draft {
  base: Version;
  text: string;
  /** Whether `text` has escapes. */
  isSpelled: boolean;
}

const drafts = new Map<string, Draft>();

// The next user must not read them.
onCredentialsChange(() => drafts.clear());
// They are kept only in memory, so the browser asks before a reload.
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

export function identityOf({ keyspace, db, key }: Position): string {
  return JSON.stringify([keyspace, Number(db), key]);
}

export function useDraft(position: Position): [Draft | undefined, (draft?: Draft) => void] {
  const identity = identityOf(position);
  const [draft, setDraft] = useState(drafts.get(identity));
  function keep(next?: Draft) {
    if (next) {
      drafts.set(identity, next);
    } else {
      drafts.delete(identity);
    }
    setDraft(next);
  }
  return [draft, keep];
}
