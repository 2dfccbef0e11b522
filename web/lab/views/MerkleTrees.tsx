// Each replica's Merkle tree, without its empty ranges.

import { useFocus } from "../focus";
import type { Moment } from "../model/interventions";
import { HASHED_KEYS, replicasAt, rootHash, type Leaf } from "../model/replicas";

/** The levels below the root. */
const LEVELS = ["partition", "branch", "leaf"];
const STEP_X = 56;
const STEP_Y = 23;
const BOX = { width: 46, height: 16 };
const WIDTH = HASHED_KEYS.length * STEP_X;
/** The root, the levels, and the names of the keys. */
const HEIGHT = (LEVELS.length + 2) * STEP_Y - 6;
const LEVEL_NAMES_WIDTH = 56;

export function MerkleTrees({ moment }: { moment: Moment }) {
  return (
    <div class="merkle-trees" role="group" aria-label="Merkle trees">
      <svg class="levels" width={LEVEL_NAMES_WIDTH} height={HEIGHT} aria-hidden="true">
        {["root", ...LEVELS, "key"].map((name, depth) => (
          <text key={name} x={LEVEL_NAMES_WIDTH} y={middle(depth)}>{name}</text>
        ))}
      </svg>
      {[...replicasAt(moment)].map(([lane, { leaves }]) => (
        <Tree key={lane.id} node={lane.label} leaves={leaves} />
      ))}
      <p class="muted">Merkle trees: each hash is the XOR of those below it. Red while the replicas differ.</p>
    </div>
  );
}

function Tree({ node, leaves }: { node: string; leaves: Leaf[] }) {
  const paths = leaves.map((leaf, column) => ({ ...leaf, x: (column + 0.5) * STEP_X })).filter(({ hash }) => hash !== "");
  return (
    <svg width={WIDTH} height={HEIGHT} role="group" aria-label={node}>
      <text class="owner" x={WIDTH / 2 - BOX.width} y={middle(0)}>{node}</text>
      {paths.map(({ key, hash, differs, x }) => (
        <g key={key} class={toneClass(differs)}>
          <path d={`M${WIDTH / 2} ${middle(0) + BOX.height / 2}L${x} ${middle(1) - BOX.height / 2}V${middle(LEVELS.length)}`} />
          {LEVELS.map((level, index) => (
            <Range key={level} node={node} name={`${level} of ${key}`} hash={hash} x={x} depth={index + 1} />
          ))}
          <text class="key" x={x} y={middle(LEVELS.length + 1)}>{key}</text>
        </g>
      ))}
      <g class={toneClass(paths.some(({ differs }) => differs))}>
        <Range node={node} name="root" hash={rootHash(leaves)} x={WIDTH / 2} depth={0} />
      </g>
    </svg>
  );
}

function Range({ node, name, hash, x, depth }: { node: string; name: string; hash: string; x: number; depth: number }) {
  const { item } = useFocus();
  return (
    <g class="range" role="img" aria-label={`${name}: ${hash}`} data-focus={item(`${node} ${name}`)} transform={`translate(${x} ${middle(depth)})`}>
      <rect x={-BOX.width / 2} y={-BOX.height / 2} {...BOX} rx={4} />
      <text>{hash}</text>
    </g>
  );
}

function toneClass(differs: boolean): string {
  return differs ? "tone-bad" : "tone-plain";
}

function middle(depth: number): number {
  return depth * STEP_Y + BOX.height / 2 + 3;
}
