// Each value of the cart that some replica holds, with its vector and the context of its write.

import { useFocus } from "../focus";
import type { Moment } from "../model/interventions";
import { replicasAt } from "../model/replicas";

/** Random clients can leave more siblings than a line has room for. */
const SHOWN_MAX = 4;

export function Siblings({ moment }: { moment: Moment }) {
  const { item } = useFocus();
  const held = [...replicasAt(moment).values()].flatMap(({ siblings }) => siblings);
  const siblings = [...new Map(held.map((sibling) => [sibling.value, sibling])).values()];
  return (
    <div class="strip siblings" role="group" aria-label="Values of cart">
      <span class="muted">{siblings.length > 0 ? "Values of cart" : "The cart has no value"}</span>
      {siblings.slice(0, SHOWN_MAX).map(({ value, vector, context }) => (
        <span key={value} class={`chip tone-${siblings.length > 1 ? "waiting" : "plain"}`} data-focus={item(`sibling ${value}`)}>
          <b>{value}</b>
          {` · vector ${vector} · written with ${context === "" ? "no context" : `context ${context}`}`}
        </span>
      ))}
      {siblings.length > SHOWN_MAX && <span class="muted">+{siblings.length - SHOWN_MAX}</span>}
    </div>
  );
}
