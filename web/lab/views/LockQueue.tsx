// The lock as the store has it, which a paused node may not know: the holder, the waiters, and the key that the lock guards.

import { useFocus } from "../focus";
import type { Moment } from "../model/interventions";
import { labelOf } from "../model/lanes";
import { lockAt } from "../model/locks";
import { formatTime } from "../model/time";
import { field, type TraceEvent } from "../model/trace";

export function LockQueue({ moment }: { moment: Moment }) {
  const { lanes, lock } = moment.run;
  const { entries, accepted, overwritten, refused } = lockAt(lock, moment);
  const writer = (write: TraceEvent) => `${labelOf(lanes, write.peer)} with fence ${field(write, "fence")}`;
  const standing = (node: string, place: number) => `${labelOf(lanes, node)} ${place === 0 ? "holds" : "waits"}`;
  const verb = overwritten ? `the work of ${labelOf(lanes, overwritten.peer)} is overwritten` : "written";
  const written = accepted ? `${verb} by ${writer(accepted)}` : "not written yet";
  const refusal = refused && `refused ${writer(refused)}`;
  const { item } = useFocus();
  return (
    <div class="strip lock" role="group" aria-label="Lock">
      <span class="muted">{entries.length > 0 ? "The lock's queue" : "The lock is free"}</span>
      {entries.map(({ node, kind, fence, left }, place) => (
        <span key={fence} class={`chip entry tone-${place === 0 ? "good" : "waiting"}`} data-focus={item(standing(node, place))}>
          <b>{standing(node, place)}</b>
          {` · ${kind} · fence ${fence}${left === undefined ? "" : ` · lease ${formatTime(left, 1)}`}`}
        </span>
      ))}
      <span class="guarded">
        <span class="muted">
          The guarded key <code>report</code>
        </span>
        <span class={`chip write ${overwritten ? "tone-bad is-alarming" : "tone-plain"}`} data-focus={item(written)}>{written}</span>
        {refusal && <span class="chip write tone-bad is-alarming" data-focus={item(refusal)}>{refusal}</span>}
      </span>
    </div>
  );
}
