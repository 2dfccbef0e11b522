// The newest blocks of a proof-of-work run, with the nodes under the block that each holds to be the tip.

import { useFocus } from "../focus";
import { ROWS_MAX, type Block } from "../model/blocks";
import type { Moment } from "../model/interventions";
import { stateAt } from "../model/states";
import { field, type TraceEvent } from "../model/trace";

const HEIGHTS_SHOWN = 12;
const STEP_X = 104;
const STEP_Y = 50;
const BLOCK = { width: 84, height: 26 };

export function BlockTree({ moment: { run, cursor }, onSelect }: { moment: Moment; onSelect: (event: TraceEvent) => void }) {
  const { item } = useFocus();
  const mined = [...run.blocks.values()].filter((block) => block.event.index < cursor);
  const top = mined.reduce((top, block) => Math.max(top, block.height), 0);
  const lowest = Math.max(1, top - HEIGHTS_SHOWN + 1);
  const shown = mined.filter((block) => block.height >= lowest && block.row < ROWS_MAX);
  const rows = Math.max(2, ...shown.map((block) => block.row + 1));
  const lanes = [...run.lanes.values()];
  const tipOf = (id = "") => stateAt(run.histories.get(id), cursor).tip;
  const best = ancestry(run.blocks.get(tipOf(lanes[0]?.id)), lowest);
  const left = (height: number) => 24 + (height - lowest) * STEP_X;
  const middle = (block: Block | undefined) => 18 + (block?.row ?? 0) * STEP_Y;

  return (
    <div class="blocks">
      <p>
        <b>Blocks.</b> Filled: on the best chain of {lanes[0]?.label}. Violet: mined in private. Below: the nodes whose public chain ends there.
      </p>
      <svg width={left(top + 1)} height={rows * STEP_Y} role="group" aria-label="Blocks">
        {shown.map((block) => {
          const [x, y, parentY] = [left(block.height), middle(block), middle(block.parent)];
          const parentX = x - STEP_X + BLOCK.width;
          const holders = lanes.filter((lane) => tipOf(lane.id) === block.hash).map((lane) => lane.label);
          const classes = ["block", best.has(block) && "is-best", block.isWithheld && "is-withheld"];
          const focus = item(`${block.isWithheld ? "private" : "public"} block ${block.height}`);
          return (
            <g key={block.hash} class={classes.filter(Boolean).join(" ")} data-focus={focus} onClick={() => onSelect(block.event)}>
              <path d={`M${parentX} ${parentY}C${x} ${parentY} ${parentX} ${y} ${x} ${y}`} />
              <rect x={x} y={y - BLOCK.height / 2} {...BLOCK} rx={6} />
              <text x={x + BLOCK.width / 2} y={y}>
                {block.height} · {field(block.event, "holds") || block.hash.slice(-4)}
              </text>
              <text class="holders" x={x + BLOCK.width / 2} y={y + BLOCK.height / 2 + 10}>
                {holders.length > 3 ? `${holders.length} nodes` : holders.join(" ")}
              </text>
            </g>
          );
        })}
      </svg>
    </div>
  );
}

function ancestry(tip: Block | undefined, lowest: number): Set<Block> {
  const chain = new Set<Block>();
  for (let block = tip; block && block.height >= lowest; block = block.parent) {
    chain.add(block);
  }
  return chain;
}
