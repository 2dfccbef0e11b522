// The dialog in which every change asks first, and reports its outcome.

import { type ComponentChildren, createContext } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { toApiError } from "../lib/api";
import { sentence } from "../lib/format";
import { Notice } from "./states";

/** What has happened, if that is not simply what was asked for. */
export type Outcome = Promise<string | undefined> | Promise<void>;

export interface Order {
  /** The button's text. */
  label: string;
  /** Throws if it has had no effect. */
  run: () => Outcome;
}

export interface Question extends Order {
  /** The name of what is changed. */
  subject: string;
  /** The consequences. */
  content: ComponentChildren;
  /** Said after a success. */
  result: string;
  isHarmless?: boolean;
  /** Offered if the subject has changed since it was shown. */
  override?: Order;
}

type Stage = { is: "asking" | "sending" } | { is: "done"; surprise?: string } | { is: "failed"; message: string; isConflict: boolean };

const Ask = createContext<(question: Question) => void>(() => undefined);

export function useAsk(): (question: Question) => void {
  return useContext(Ask);
}

/** Keeps the dialog apart from the lists, so that it sends what it has shown, and outlasts the row that it came from. */
export function Confirmations({ children }: { children: ComponentChildren }) {
  const [question, setQuestion] = useState<Question>();
  return (
    <Ask.Provider value={setQuestion}>
      {children}
      {question && <Confirmation question={question} onClose={() => setQuestion(undefined)} />}
    </Ask.Provider>
  );
}

function Confirmation({ question, onClose }: { question: Question; onClose: () => void }) {
  const { label, subject, content, result, isHarmless, override } = question;
  const dialog = useRef<HTMLDialogElement>(null);
  const [stage, setStage] = useState<Stage>({ is: "asking" });
  useLayoutEffect(() => dialog.current?.showModal(), []);

  async function confirm({ run }: Order, click: MouseEvent) {
    // The second half of a double click would hit the override, which takes the place of the first button.
    if (click.detail > 1) {
      return;
    }
    setStage({ is: "sending" });
    try {
      setStage({ is: "done", surprise: (await run()) ?? undefined });
    } catch (thrown) {
      const { status, code, message } = toApiError(thrown);
      const mayHaveRun = [0, 502, 504].includes(status);
      setStage({ is: "failed", message: mayHaveRun ? "no answer came, so it may or may not have taken effect" : message, isConflict: code === "changed" });
    }
  }

  const offered = stage.is === "failed" ? stage.isConflict && override : stage.is !== "done" && question;
  return (
    <dialog ref={dialog} class="card confirmation" aria-labelledby="confirmation-title" onClose={onClose}>
      <h2 id="confirmation-title">
        {label}: <span class="mono">{subject}</span>
      </h2>
      {stage.is !== "done" && content}
      {stage.is === "asking" && <p class="muted">{isHarmless ? "This" : "This cannot be undone. It"} is written to the audit log.</p>}
      {stage.is === "done" && (
        <p class={stage.surprise ? "marked warning" : "marked good"} role="status">
          {stage.surprise ?? result}
        </p>
      )}
      {stage.is === "failed" && <Notice tone="bad">{sentence(stage.message)}</Notice>}
      <div class="actions">
        <button class="button" autofocus onClick={() => dialog.current?.close()}>
          {stage.is === "asking" ? "Cancel" : "Close"}
        </button>
        {offered && (
          <button key={offered.label} class={isHarmless ? "button primary" : "button primary danger"} disabled={stage.is === "sending"} onClick={(click) => confirm(offered, click)}>
            {offered.label}
          </button>
        )}
      </div>
    </dialog>
  );
}
