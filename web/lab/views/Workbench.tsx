// The whole page for one document. Each change of what is simulated is an entry in the browser's history.

import { useEffect, useState } from "preact/hooks";
import { printAddress, simulationOf, START, viewOfStep, type Address, type Simulation, type Source } from "../address";
import { withFlag } from "../flags";
import { FocusContext } from "../focus";
import type { Guide } from "../guides";
import type { Moment } from "../model/interventions";
import { cursorAt } from "../model/run";
import { eventWithId, type TraceEvent } from "../model/trace";
import type { Catalog } from "../server";
import { usePlayer } from "../usePlayer";
import { useRuns } from "../useRuns";
import { Inspector, Narration } from "./EventPanels";
import { GuideCard } from "./GuideCard";
import { Pane } from "./Pane";
import { Problem } from "./Problem";
import { CommandPanel, SchedulePanel } from "./SchedulePanels";
import { Settings } from "./Settings";
import { TopBar } from "./TopBar";
import { Transport } from "./Transport";

/** The address follows the position once it has rested this long. Browsers limit how often it may change. */
const ADDRESS_DELAY_MS = 150;

export function Workbench({ initial, catalog }: { initial: Address; catalog: Catalog }) {
  const { protocols } = catalog;
  const [source, setSource] = useState(initial.source);
  const { runs, error, isLoading } = useRuns(source, protocols);
  const player = usePlayer(initial.view, runs, isLoading);
  const { view } = player;
  const simulation = simulationOf(source);
  const fragment = printAddress({ source, view });
  useEffect(() => {
    const timer = setTimeout(() => history.replaceState(null, "", fragment), ADDRESS_DELAY_MS);
    return () => clearTimeout(timer);
  }, [fragment]);

  const open = (next: Source) => {
    history.replaceState(null, "", fragment);
    history.pushState(null, "", printAddress({ source: next, view }));
    setSource(next);
  };
  const goToStep = (guide: Guide, step: number) => {
    const isSameRun = source.kind === "guide" && source.guide === guide && guide.steps[source.step]?.faults === guide.steps[step]?.faults;
    open({ kind: "guide", guide, step });
    (isSameRun ? player.playTo : player.show)(viewOfStep(guide, step));
  };
  const openFile = (file: File) => {
    open({ kind: "opened", name: file.name, file });
    player.show(START);
  };
  const simulate = (next: Simulation) => {
    const isSameProtocol = next.flags.protocol === simulation?.flags.protocol;
    open({ kind: "simulation", flags: next.flags, versus: next.versus });
    player.show({ ...view, position: { time: view.position.time }, span: isSameProtocol ? player.window.span : undefined });
  };
  const setSchedule = (schedule: string[] | undefined) => {
    if (simulation) {
      // The baseline has no faults of its own.
      const flags = schedule ? simulation.flags : withFlag(simulation.flags, "baseline", undefined);
      simulate({ flags: withFlag(flags, "faults", schedule?.join(";")), versus: simulation.versus });
    }
  };

  const moments = runs.map((run, pane): Moment => {
    const time = Math.min(view.position.time, run.end);
    return { run, time, cursor: cursorAt(run, pane === view.pane ? view.position : { time }) };
  });
  const step = source.kind === "guide" ? source.guide.steps[source.step] : undefined;
  const active = moments[view.pane];
  const selected = active && eventWithId(active.run.events, view.position.eventId);
  const select = (event: TraceEvent) => player.select(event, view.pane);

  return (
    <>
      <TopBar
        current={source.kind === "guide" ? source.guide : undefined}
        link={simulation && (() => new URL(fragment, location.href).href)}
        onGuide={(guide) => goToStep(guide, 0)}
        onFile={openFile}
      />
      <main aria-busy={isLoading}>
        {simulation ? (
          <Settings simulation={simulation} protocols={protocols} onChange={simulate} />
        ) : (
          <p class="settings">Trace file <b>{source.kind === "opened" ? source.name : catalog.file}</b></p>
        )}
        {source.kind === "guide" && <GuideCard guide={source.guide} step={source.step} onGo={goToStep} />}
        {error && <Problem message={error} />}
        {isLoading && runs.length === 0 && <p class="placeholder card muted">{simulation ? "Simulating…" : "Reading the trace…"}</p>}
        <div class={runs.length > 1 ? "stage is-double" : "stage"}>
          {moments.map((moment, pane) => (
            <FocusContext.Provider key={pane} value={pane === 0 ? step?.focus : step?.versusFocus}>
              <Pane
                moment={moment}
                protocol={protocols.find(({ name }) => name === moment.run.header.protocol)}
                player={player}
                selected={pane === view.pane ? selected : undefined}
                isHalf={runs.length > 1}
                isMarked={runs.length > 1 && pane === view.pane}
                isLoading={isLoading}
                onSelect={(event) => player.select(event, pane)}
                onIntervene={(schedule) => {
                  setSchedule(schedule);
                  player.play();
                }}
              />
            </FocusContext.Provider>
          ))}
        </div>
        {active && <Transport player={player} run={active.run} />}
        <div class="panels">
          {active && <Narration moment={active} onSelect={select} />}
          {active && <Inspector run={active.run} event={selected} onSelect={select} />}
          {simulation && (
            <SchedulePanel
              run={runs[0]}
              requested={simulation.flags.faults?.split(";") ?? []}
              warnings={[...new Set(runs.flatMap((run) => run.about?.warnings ?? []))]}
              time={view.position.time}
              onChange={setSchedule}
            />
          )}
        </div>
        {runs.map(({ about, sha256 }, pane) => about && <CommandPanel key={pane} command={about.command} sha256={sha256} />)}
      </main>
    </>
  );
}
