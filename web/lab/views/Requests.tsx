// The requests that the reader or a guide has sent, with their answers so far.

import type { Moment } from "../model/interventions";
import { labelOf } from "../model/lanes";
import { formatDuration } from "../model/time";
import type { TraceEvent } from "../model/trace";
import { answerText, requestText } from "../model/words";

const SHOWN_MAX = 6;

export function Requests({ moment: { run, cursor }, onSelect }: { moment: Moment; onSelect: (event: TraceEvent) => void }) {
  const sent = run.requests.filter(({ invoke }) => invoke.index < cursor).slice(-SHOWN_MAX);
  return (
    <div class="strip requests" role="group" aria-label="Requests">
      <span class="muted">{sent.length > 0 ? "Requests" : "No request yet"}</span>
      {sent.map(({ invoke, result }) => {
        const answer = result && result.index < cursor ? result : undefined;
        return (
          <button
            key={invoke.id}
            type="button"
            class={`chip tone-${answer ? (answer.name === "ok" ? "good" : "bad") : "waiting"}`}
            title={answer && `after ${formatDuration(answer.time - invoke.time)}`}
            onClick={() => onSelect(invoke)}
          >
            {`${labelOf(run.lanes, invoke.peer)}: ${requestText(invoke)} → `}
            <b>{answer ? answerText(answer) : "waiting"}</b>
          </button>
        );
      })}
    </div>
  );
}
