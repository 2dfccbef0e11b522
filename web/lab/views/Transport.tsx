// The playback controls, an overview of the whole run, and the legend that shows and hides layers.

import { useEffect, useMemo, useRef } from "preact/hooks";
import { LAYERS, type Layer, type Run } from "../model/run";
import { countWhile } from "../model/search";
import { formatDuration, formatTime } from "../model/time";
import { isRequest } from "../model/words";
import type { Player } from "../usePlayer";
import { IconButton } from "./icons";

const SPEEDS = [0.25, 0.5, 1, 2, 4, 16];
const ZOOM_STEP = 2;
/** The overview's width in its own units, which is also the slider's number of steps. */
const OVERVIEW_WIDTH = 1000;
const OVERVIEW_HEIGHT = 30;
const OVERVIEW_BARS = 250;
const TEXT_FIELDS = "input:not([type]), textarea";

const LAYER_NAMES: Record<Layer, string> = {
  election: "Elections and recovery",
  request: "Requests and data",
  reply: "Replies",
  background: "Heartbeats",
  disk: "Disk and apply",
};

export function Transport({ player, run }: { player: Player; run: Run }) {
  useShortcuts(player);
  return (
    <section class="transport card" aria-label="Playback">
      <div class="buttons">
        <IconButton icon="skipBack" label="Previous highlight" shortcut="Shift ←" onClick={() => player.skip(-1)} />
        <IconButton icon="back" label="Step back" shortcut="←" onClick={() => player.step(-1)} />
        <IconButton
          icon={player.isPlaying ? "pause" : "play"}
          label={player.isPlaying ? "Pause" : "Play"}
          shortcut="Space"
          isPrimary
          onClick={player.isPlaying ? player.pause : player.play}
        />
        <IconButton icon="forward" label="Step forward" shortcut="→" onClick={() => player.step(1)} />
        <IconButton icon="skipForward" label="Next highlight" shortcut="Shift →" onClick={() => player.skip(1)} />
        <span class="clock">{formatTime(player.view.position.time)}</span>
      </div>
      <Overview player={player} run={run} />
      <div class="legend">
        {LAYERS.map((layer) => (
          <button key={layer} type="button" class={`layer-${layer}`} aria-pressed={!player.view.hidden.includes(layer)} onClick={() => player.toggleLayer(layer)}>
            {LAYER_NAMES[layer]}
          </button>
        ))}
        <span class="lost">Lost</span>
      </div>
      <div class="scale">
        <select aria-label="Speed" value={player.speed} onChange={(event) => player.setSpeed(Number(event.currentTarget.value))}>
          {SPEEDS.map((speed) => (
            <option key={speed} value={speed}>
              {speed}× speed
            </option>
          ))}
        </select>
        <IconButton icon="minus" label="Zoom out" shortcut="−" onClick={() => player.zoom(ZOOM_STEP)} />
        <span class="muted">{formatDuration(player.window.span)}</span>
        <IconButton icon="plus" label="Zoom in" shortcut="+" onClick={() => player.zoom(1 / ZOOM_STEP)} />
      </div>
    </section>
  );
}

function Overview({ player, run }: { player: Player; run: Run }) {
  const { end, window, view } = player;
  const percent = (time: number) => `${(time / end) * 100}%`;
  const picture = useMemo(() => <Activity run={run} end={end} />, [run, end]);
  return (
    <div class="overview">
      {picture}
      <div class="window" style={{ left: percent(window.from), width: percent(window.span) }} />
      <div class="needle" style={{ left: percent(view.position.time) }} />
      <input
        type="range"
        aria-label="Time"
        aria-valuetext={formatTime(view.position.time)}
        max={OVERVIEW_WIDTH}
        value={(view.position.time / end) * OVERVIEW_WIDTH}
        onInput={(event) => player.seek((event.currentTarget.valueAsNumber / OVERVIEW_WIDTH) * end)}
      />
    </div>
  );
}

/** Events over time, with the faults behind them and the narration's events as ticks. */
function Activity({ run, end }: { run: Run; end: number }) {
  const x = (time: number) => Math.round((Math.min(time, end) / end) * OVERVIEW_WIDTH);
  const before = (bar: number) => countWhile(run.events, (event) => event.time < (end * bar) / OVERVIEW_BARS);
  const counts = Array.from({ length: OVERVIEW_BARS }, (_, bar) => before(bar + 1) - before(bar));
  // Bursts are cut off, or they would flatten all the rest.
  const most = Math.max(1, counts.toSorted((one, other) => one - other)[Math.floor(OVERVIEW_BARS * 0.9)] ?? 0);
  const barWidth = OVERVIEW_WIDTH / OVERVIEW_BARS;
  const bars = counts.map((count, bar) => `M${(bar + 0.5) * barWidth} ${OVERVIEW_HEIGHT}v${-Math.min(count / most, 1.5) * 14}`);
  const faults = run.faults.filter(({ text }) => !isRequest(text)).map((fault) => `M${x(fault.time)} 0H${x(Math.min(fault.end, run.end))}v${OVERVIEW_HEIGHT}H${x(fault.time)}z`);
  const ticks = new Map(run.notes.map((note) => [x(note.time), note.tone]));
  return (
    <svg viewBox={`0 0 ${OVERVIEW_WIDTH} ${OVERVIEW_HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
      <path class="faults" d={faults.join("")} />
      <path class="bars" d={bars.join("")} />
      {[...ticks].map(([left, tone]) => (
        <path key={left} class={`tick tone-${tone}`} d={`M${left} 0v7`} />
      ))}
    </svg>
  );
}

function useShortcuts(player: Player): void {
  const latest = useRef(player);
  latest.current = player;
  useEffect(() => {
    const abort = new AbortController();
    // A click leaves the focus on its control, but only somebody who came there with Tab means to use the control with keys.
    let hasClicked = false;
    const onKey = (event: KeyboardEvent) => {
      hasClicked &&= event.key !== "Tab";
      const owners = hasClicked ? TEXT_FIELDS : controlsThatUse(event.key);
      const isTaken = event.target instanceof Element && event.target.closest(owners);
      const action = isTaken || event.ctrlKey || event.metaKey || event.altKey ? undefined : actionOf(event, latest.current);
      if (action) {
        event.preventDefault();
        event.stopPropagation();
        action();
      }
    };
    addEventListener("pointerdown", () => (hasClicked = true), { signal: abort.signal });
    // It captures, so that a node of the ring does not take the space bar first.
    addEventListener("keydown", onKey, { capture: true, signal: abort.signal });
    return () => abort.abort();
  }, []);
}

function controlsThatUse(key: string): string {
  return key === " " ? "input:not([type=range]), select, textarea, button, [role=button]" : "input, select, textarea";
}

function actionOf({ key, shiftKey }: KeyboardEvent, player: Player): (() => void) | undefined {
  const move = shiftKey ? player.skip : player.step;
  switch (key) {
    case " ":
      return player.isPlaying ? player.pause : player.play;
    case "ArrowLeft":
      return () => move(-1);
    case "ArrowRight":
      return () => move(1);
    case "-":
      return () => player.zoom(ZOOM_STEP);
    case "+":
    case "=":
      return () => player.zoom(1 / ZOOM_STEP);
    default:
      return undefined;
  }
}
