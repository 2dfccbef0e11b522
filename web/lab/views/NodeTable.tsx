// A row for each node, with its running timers and its log.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useFocus } from "../focus";
import { holdingsAt, type Cell, type Holdings } from "../model/holdings";
import type { Moment } from "../model/interventions";
import type { Lane } from "../model/lanes";
import { stateAt } from "../model/states";
import { timerName } from "../model/terms";
import { formatDuration, MILLISECOND } from "../model/time";
import { timersAt } from "../model/timers";

const TIMERS_MAX = 2;
/** Epochs take these colours of tokens.css in turn. */
const SERIES = 5;

export function NodeTable({ moment }: { moment: Moment }) {
  const heading = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const measure = () => setWidth(heading.current?.clientWidth ?? 0);
    const observer = new ResizeObserver(measure);
    if (heading.current) {
      observer.observe(heading.current);
    }
    measure();
    return () => observer.disconnect();
  }, []);
  const holdings = holdingsAt(moment, width);
  return (
    <div class="node-table" style={{ "--columns": String(holdings?.headings.length ?? 1) }}>
      <div class="rows" role="table" aria-label="Logs and timers">
        <div class="row muted" role="row">
          <span role="columnheader" aria-label="Node" />
          <span class="timers" role="columnheader">Timers</span>
          <div class="cells" role="columnheader" ref={heading}>
            {holdings?.headings.map((text, column) => <span key={column}>{text}</span>)}
          </div>
        </div>
        {[...moment.run.lanes.values()].map((lane) => (
          <Row key={lane.id} moment={moment} lane={lane} holdings={holdings} />
        ))}
      </div>
      <p class="muted">{holdings?.legend}</p>
    </div>
  );
}

function Row({ moment, lane, holdings }: { moment: Moment; lane: Lane; holdings: Holdings | undefined }) {
  const { status } = stateAt(moment.run.histories.get(lane.id), moment.cursor);
  const timers = timersAt(moment, lane).map(({ name, left, share }) => ({ name: timerName(moment.run.header.protocol, name), text: timeLeft(left), share }));
  const { item } = useFocus();
  const focusOf = (description: string) => item(`${lane.label} ${description}`);
  const cells = holdings?.row(lane) ?? [];
  return (
    <div class={`row is-${status}`} role="row" data-node={lane.label}>
      <b role="rowheader">{lane.label}</b>
      <div class="timers" role="cell" title={timers.map(({ name, text }) => `${name} ${text}`).join("\n")}>
        {timers.slice(0, TIMERS_MAX).map(({ name, text, share }, index) => (
          <span key={index} class="timer" data-focus={focusOf(`timer ${name}`)} style={{ "--share": share.toFixed(3) }}>
            <span>{name}</span> {text}
          </span>
        ))}
        {timers.length > TIMERS_MAX && <span class="muted">+{timers.length - TIMERS_MAX}</span>}
        {timers.length === 0 && <span class="muted">{status === "down" ? "down" : "none"}</span>}
      </div>
      <div class="cells" role="cell">
        {typeof cells === "string" ? <span class="reason muted">{cells}</span> : cells.map((cell, column) => drawCell(cell, column, cell && focusOf(cell.description)))}
      </div>
    </div>
  );
}

function drawCell(cell: Cell | undefined, column: number, focus: string | undefined) {
  if (!cell) {
    return <span key={column} />;
  }
  const { text, note, description, colour, isFinal, isRefused } = cell;
  const tone = typeof colour === "number" ? `var(--series-${((colour - 1) % SERIES) + 1})` : `var(--tone-${colour})`;
  const classes = ["cell", isFinal && "is-final", isRefused && "is-refused"].filter(Boolean).join(" ");
  return (
    <span key={column} class={classes} style={{ "--tone": tone }} role="img" title={description} data-focus={focus}>
      {text !== "" && <b>{text}</b>} {isRefused ? <s>{note}</s> : note}
    </span>
  );
}

function timeLeft(left: number): string {
  return left === 0 ? "due" : `in ${formatDuration(Math.ceil(left / MILLISECOND) * MILLISECOND)}`;
}
