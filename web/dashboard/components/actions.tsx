// The buttons of open work, and the dialog in which each asks first.

import { type ComponentChildren, createContext } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { toApiError } from "../lib/api";
import { sentence } from "../lib/format";
import { type Action, perform, type Verb, type Work } from "../lib/work";
import { Notice } from "./states";

/** An order is durable when it is answered, but its calls may not have been made. */
const VERBS: Record<Verb, { label: string; result: string; isHarmless?: boolean }> = {
  break: { label: "Break", result: "The lock is broken." },
  retry: { label: "Retry", result: "Retried.", isHarmless: true },
  skip: { label: "Skip one", result: "The message is skipped." },
  discard: { label: "Discard all", result: "The messages are discarded." },
  resume: { label: "Resume", result: "Resumed." },
  commit: { label: "Commit", result: "It is going forward." },
  rollback: { label: "Roll back", result: "It is rolling back." },
  forget: { label: "Forget", result: "It is forgotten." },
};

interface Choice {
  work: Work;
  action: Action;
}

type Stage = { is: "asking" | "sending" | "done" } | { is: "failed"; message: string };

const Ask = createContext<((choice: Choice) => void) | undefined>(undefined);

/** Keeps the dialog apart from the lists, so that it sends what it has shown, and outlasts the row that it came from. */
export function Confirmations({ children }: { children: ComponentChildren }) {
  const [choice, setChoice] = useState<Choice>();
  return (
    <Ask.Provider value={setChoice}>
      {children}
      {choice && <Confirmation {...choice} onClose={() => setChoice(undefined)} />}
    </Ask.Provider>
  );
}

export function Actions({ work }: { work: Work }) {
  const ask = useContext(Ask);
  const missing = work.actions.find((action) => action.missing_right !== null)?.missing_right;
  return work.actions.length === 0 ? null : (
    <div class="actions">
      {work.actions.map((action) => (
        <button key={action.verb} class="button" disabled={action.missing_right !== null} onClick={() => ask?.({ work, action })}>
          {VERBS[action.verb].label}
        </button>
      ))}
      {missing && <small class="muted">Needs {missing}</small>}
    </div>
  );
}

function Confirmation({ work, action, onClose }: Choice & { onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [stage, setStage] = useState<Stage>({ is: "asking" });
  const { label, result, isHarmless } = VERBS[action.verb];
  useLayoutEffect(() => dialog.current?.showModal(), []);

  async function confirm() {
    setStage({ is: "sending" });
    try {
      await perform(action);
      setStage({ is: "done" });
    } catch (thrown) {
      const { status, message } = toApiError(thrown);
      const mayHaveRun = [0, 502, 504].includes(status);
      setStage({ is: "failed", message: mayHaveRun ? "no answer came, so it may or may not have taken effect" : message });
    }
  }

  return (
    <dialog ref={dialog} class="card confirmation" aria-labelledby="confirmation-title" onClose={onClose}>
      <h2 id="confirmation-title">
        {label}: <span class="mono">{work.name}</span>
      </h2>
      {work.owner !== null && <p class="muted">Owner: {work.owner}</p>}
      <p>{action.effect}</p>
      {stage.is === "asking" && <p class="muted">{isHarmless ? "This" : "This cannot be undone. It"} is written to the audit log.</p>}
      {stage.is === "done" && <p class="marked good" role="status">{result}</p>}
      {stage.is === "failed" && <Notice tone="bad">{sentence(stage.message)}</Notice>}
      <div class="actions">
        <button class="button" onClick={() => dialog.current?.close()}>
          {stage.is === "asking" ? "Cancel" : "Close"}
        </button>
        {(stage.is === "asking" || stage.is === "sending") && (
          <button class={isHarmless ? "button primary" : "button primary danger"} disabled={stage.is === "sending"} onClick={confirm}>
            {label}
          </button>
        )}
      </div>
    </dialog>
  );
}
