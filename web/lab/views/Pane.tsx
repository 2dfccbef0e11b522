// One run: its verdict, the ring with the buttons that inject faults and requests, the diagram, and the logs and timers.

import { useState } from "preact/hooks";
import { Diagram } from "../diagram/Diagram";
import { acceptsFaults, backendChanges, crash, drop, heal, partition, pause, requests, restart, timeOut, type Moment } from "../model/interventions";
import type { Lane } from "../model/lanes";
import { hasReplicas, hasWholeTrees } from "../model/replicas";
import type { Run } from "../model/run";
import { formatTime } from "../model/time";
import type { TraceEvent } from "../model/trace";
import type { Protocol } from "../server";
import type { Player } from "../usePlayer";
import { Balancing } from "./Balancing";
import { BlockTree } from "./BlockTree";
import { LockQueue } from "./LockQueue";
import { MerkleTrees } from "./MerkleTrees";
import { NodeTable } from "./NodeTable";
import { Requests } from "./Requests";
import { Ring } from "./Ring";
import { Siblings } from "./Siblings";

interface Props {
  moment: Moment;
  /** Missing for a trace file of an unknown protocol. */
  protocol: Protocol | undefined;
  player: Player;
  selected: TraceEvent | undefined;
  /** Whether it shares the width of the page with another run. */
  isHalf: boolean;
  /** Whether it is one of two, and the one that steps and the panels refer to. */
  isMarked: boolean;
  isLoading: boolean;
  onSelect: (event: TraceEvent) => void;
  onIntervene: (schedule: string[]) => void;
}

export function Pane({ moment, protocol, player, selected, isHalf, isMarked, isLoading, onSelect, onIntervene }: Props) {
  const { run } = moment;
  const { keyspace } = run.header.options;
  const [choice, setChoice] = useState<Lane[]>([]);
  // Each run has its own lanes, so a choice does not carry over to the next.
  const chosen = choice.filter((lane) => run.lanes.get(lane.id) === lane);
  const toggle = (lane: Lane) => setChoice(chosen.includes(lane) ? chosen.filter((other) => other !== lane) : [...chosen, lane]);
  const intervene = (schedule: string[] | undefined) => {
    if (schedule && !isLoading) {
      setChoice([]);
      onIntervene(schedule);
    }
  };
  const actions = Object.entries({
    ...(protocol && requests(moment, chosen, protocol.lacks)),
    ...backendChanges(moment, chosen),
    "Time out": protocol?.lacks.includes("timeout") ? undefined : timeOut(moment, chosen),
    "Pause node": pause(moment, chosen),
    Crash: crash(moment, chosen),
    Restart: restart(moment, chosen),
    "Cut off": partition(moment, chosen),
    "Heal network": heal(moment),
    "Drop message": drop(moment, selected),
  }).filter(([, schedule]) => schedule);

  return (
    <section class={isMarked ? "pane card is-marked" : "pane card"} aria-label={run.header.protocol}>
      <header>
        <h2>{run.header.protocol}</h2>
        <span class="muted">
          {typeof keyspace === "string" ? keyspace : `${run.events.length.toLocaleString("en")} events in ${formatTime(run.end, 1)}`}
        </span>
        <Verdict run={run} onSelect={onSelect} />
      </header>
      {run.requests.length > 0 && <Requests moment={moment} shownMax={isHalf ? 2 : 6} onSelect={onSelect} />}
      {hasReplicas(run) && !isHalf && <Siblings moment={moment} />}
      {run.lock.queues.length > 0 && <LockQueue moment={moment} />}
      {run.rounds.length > 0 && <Balancing moment={moment} />}
      <div class="cluster">
        <Ring
          moment={moment}
          hidden={player.view.hidden}
          chosen={chosen}
          onToggle={toggle}
          onSelect={onSelect}
          onDivide={acceptsFaults(moment) ? (side) => intervene(partition(moment, side)) : undefined}
        />
        <div class="actions">
          {actions.map(([label, schedule]) => (
            <button key={label} type="button" disabled={isLoading} onClick={() => intervene(schedule)}>
              {label}
            </button>
          ))}
          {actions.length === 0 && <span class="muted">{hint(moment, chosen)}</span>}
        </div>
      </div>
      <Diagram run={run} player={player} selected={selected} onSelect={onSelect} />
      {run.observed.size > 0 && (
        <div class="holdings">
          <NodeTable moment={moment} />
          {hasWholeTrees(run) && !isHalf && <MerkleTrees moment={moment} />}
        </div>
      )}
      {!run.about && run.observations.length + run.blocks.size === 0 && (
        <p class="node-table muted">
          This trace has no logs or timers. Record them with <code>althing sim --trace-state</code>.
        </p>
      )}
      {run.blocks.size > 0 && <BlockTree moment={moment} onSelect={onSelect} />}
    </section>
  );
}

function Verdict({ run, onSelect }: { run: Run; onSelect: (event: TraceEvent) => void }) {
  const { violation } = run;
  if (!violation) {
    return <span class="verdict tone-good">{run.about ? "All invariants hold" : "No violation recorded"}</span>;
  }
  return (
    <button type="button" class="verdict tone-bad" onClick={() => onSelect(violation)}>
      {violation.name.split(":")[0]?.slice(0, 40)} violated at {formatTime(violation.time, 2)}
    </button>
  );
}

function hint(moment: Moment, chosen: Lane[]): string {
  if (!moment.run.about) {
    return "A trace file cannot take new faults.";
  }
  if (!acceptsFaults(moment)) {
    return `Go back before ${formatTime(Math.min(moment.run.faultPhaseEnd, moment.run.end), 1)} to add a fault.`;
  }
  if (chosen.some((lane) => lane.isByzantine)) {
    return "Faults affect only honest nodes.";
  }
  return "Click a node or message, or drag a partition.";
}
