// The requests that the reader or a guide has sent, with their answers so far.

import { useFocus } from "../focus";
import type { Moment } from "../model/interventions";
import { labelOf } from "../model/lanes";
import { isSuccess } from "../model/requests";
import { formatDuration } from "../model/time";
import type { TraceEvent } from "../model/trace";
import { answerText, requestText } from "../model/words";

interface Props {
  moment: Moment;
  /** Only so many of the latest are shown. */
  shownMax: number;
  onSelect: (event: TraceEvent) => void;
}

export function Requests({ moment: { run, cursor }, shownMax, onSelect }: Props) {
  const { item } = useFocus();
  const sent = run.requests.filter(({ invoke }) => invoke.index < cursor).slice(-shownMax);
  return (
    <div class="strip requests" role="group" aria-label="Requests">
      <span class="muted">{sent.length > 0 ? "Requests" : "No request yet"}</span>
      {sent.map(({ invoke, result }) => {
        const answer = result && result.index < cursor ? result : undefined;
        const question = `${labelOf(run.lanes, invoke.node ?? invoke.peer)}: ${requestText(invoke)} → `;
        const outcome = answer ? answerText(answer, run.staleReads) : "waiting";
        return (
          <button
            key={invoke.id}
            type="button"
            class={`chip tone-${answer ? (isSuccess(answer, run.staleReads) ? "good" : "bad") : "waiting"}`}
            title={answer && `after ${formatDuration(answer.time - invoke.time)}`}
            data-focus={item(question + outcome)}
            onClick={() => onSelect(invoke)}
          >
            {question}
            <b>{outcome}</b>
          </button>
        );
      })}
    </div>
  );
}
