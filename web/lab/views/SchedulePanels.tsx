// The fault schedule, and the command that repeats a run.

import { useState } from "preact/hooks";
import type { Run } from "../model/run";
import { typedLines } from "../model/schedule";
import { formatDuration, formatTime } from "../model/time";
import { IconButton } from "./icons";

interface ScheduleProps {
  /** The first run, if there is one. */
  run: Run | undefined;
  /** The lines of the address, for when they gave no run. */
  requested: string[];
  warnings: string[];
  time: number;
  /** Without a schedule, the seed chooses the faults. */
  onChange: (schedule: string[] | undefined) => void;
}

const COPIED_MS = 1500;

export function SchedulePanel({ run, requested, warnings, time, onChange }: ScheduleProps) {
  const [draft, setDraft] = useState<string | undefined>(undefined);
  const statements = run?.about?.schedule ?? requested;
  const faults = new Map(run?.faults.map((fault) => [fault.statement, fault]));
  const apply = () => {
    onChange(typedLines(draft ?? ""));
    setDraft(undefined);
  };
  if (draft !== undefined) {
    return (
      <section class="panel card schedule" aria-label="Faults">
        <h2>Faults and requests</h2>
        <textarea aria-label="Fault schedule" spellcheck={false} value={draft} onInput={(event) => setDraft(event.currentTarget.value)} />
        <p class="muted">
          One to a line, such as <code>at 2s for 1s pause leader</code>
        </p>
        <footer>
          <button type="button" class="primary" onClick={apply}>
            Run
          </button>
          <button type="button" onClick={() => setDraft(undefined)}>
            Cancel
          </button>
        </footer>
      </section>
    );
  }
  return (
    <section class="panel card schedule" aria-label="Faults">
      <h2>Faults and requests</h2>
      <div class="scroll">
        <ul>
          {statements.map((statement, index) => {
            const fault = faults.get(index);
            return statement.trim() !== "" && (
              <li key={index} class={fault && fault.time <= time && time < fault.end ? "is-active" : undefined}>
                <code>{fault?.text.replace(" point=now", "") ?? statement.replace(/ \w+=0(ppm|ms)?\b(?!\.)/g, "")}</code>
                <time>{fault ? `at ${formatTime(fault.time)}${fault.end > fault.time ? ` for ${formatDuration(fault.end - fault.time)}` : ""}` : ""}</time>
                <IconButton icon="close" label={`Remove ${statement}`} onClick={() => onChange(statements.toSpliced(index, 1))} />
              </li>
            );
          })}
        </ul>
        {warnings.map((warning) => (
          <p key={warning} class="warning">
            {warning}
          </p>
        ))}
      </div>
      <footer>
        <button type="button" onClick={() => setDraft(statements.join("\n"))}>
          Edit as text
        </button>
        <button type="button" onClick={() => onChange(undefined)}>
          Use the seed's faults
        </button>
      </footer>
    </section>
  );
}

export function CommandPanel({ command, sha256 }: { command: string; sha256: string }) {
  return (
    <section class="panel card command" aria-label="Command">
      <h2>Repeat this run</h2>
      <CopyButton label="Copy command" text={() => `${command}\n`} />
      <pre tabindex={0}>{command}</pre>
      <p class="muted">
        SHA-256 of run.jsonl: <code class="hash">{sha256}</code>
      </p>
    </section>
  );
}

export function CopyButton({ label, text }: { label: string; text: () => string }) {
  const [result, setResult] = useState<string | undefined>(undefined);
  const copy = async () => {
    setResult(await navigator.clipboard.writeText(text()).then(() => "Copied", () => "Cannot copy"));
    setTimeout(() => setResult(undefined), COPIED_MS);
  };
  return (
    <button type="button" class="copy" onClick={() => void copy()}>
      {result ?? label}
    </button>
  );
}
