// The nodes at one moment: their roles, the broken links and the messages in flight. Dragging across it draws a partition.

import { useState } from "preact/hooks";
import { LOST_AT, type Point } from "../diagram/scene";
import { useFocus } from "../focus";
import { activeCuts, type Moment } from "../model/interventions";
import type { Lane } from "../model/lanes";
import { messagesBetween, type Message } from "../model/messages";
import type { Layer } from "../model/run";
import { stateAt, toneOf } from "../model/states";
import { epochText, roleName } from "../model/terms";
import { timersAt } from "../model/timers";
import type { TraceEvent } from "../model/trace";

interface Props {
  moment: Moment;
  hidden: Layer[];
  chosen: Lane[];
  onToggle: (lane: Lane) => void;
  onSelect: (event: TraceEvent) => void;
  /** Called with the nodes on one side of a line that was drawn. Missing if no fault can be added. */
  onDivide: ((side: Lane[]) => void) | undefined;
}

interface Size {
  width: number;
  height: number;
}

/** So few nodes are drawn closer together, and their captions stay readable in a small picture. */
const COMPACT_NODES_MAX = 5;
const COMPACT: Size = { width: 320, height: 252 };
const ROOMY: Size = { width: 380, height: 330 };
/** Captions beside the vertical axis are centred at least so far from it, or two would overlap. */
const CAPTION_OFFSET_MIN = 72;
/** How far captions are moved outwards. Those above a node must also clear the node at the top. */
const CAPTION_SHIFT = { above: 26, below: 10 };
/** With more nodes there is no room for captions, and intact links are not drawn. */
const CAPTIONED_NODES_MAX = 9;
const MESSAGES_MAX = 60;
const BROKEN_LINKS_MAX = 200;
/** A shorter drag is a click. */
const LINE_LENGTH_MIN = 30;

export function Ring({ moment, hidden, chosen, onToggle, onSelect, onDivide }: Props) {
  const [line, setLine] = useState<[Point, Point] | undefined>(undefined);
  const lanes = [...moment.run.lanes.values()];
  const { width, height } = sizeOf(lanes.length);
  const place = (lane: Lane) => placeOf(lane.row, lanes.length);
  const isLong = line !== undefined && Math.hypot(line[1].x - line[0].x, line[1].y - line[0].y) > LINE_LENGTH_MIN;
  const side = isLong ? smallerSide(lanes, (lane) => isLeftOf(line, place(lane))) : chosen;

  const onDown = (event: PointerEvent & { currentTarget: SVGSVGElement }) => {
    if (onDivide && !(event.target instanceof Element && event.target.closest(".node, .message"))) {
      event.currentTarget.setPointerCapture(event.pointerId);
      setLine([pointIn(event), pointIn(event)]);
    }
  };
  const onUp = () => {
    if (isLong) {
      onDivide?.(side);
    }
    setLine(undefined);
  };

  return (
    <svg
      class={onDivide ? "ring is-editable" : "ring"}
      viewBox={`0 0 ${width} ${height}`}
      role="group"
      aria-label="Nodes"
      onPointerDown={onDown}
      onPointerMove={(event) => line && setLine([line[0], pointIn(event)])}
      onPointerUp={onUp}
      onPointerCancel={() => setLine(undefined)}
    >
      <Links moment={moment} lanes={lanes} />
      {inFlight(moment, hidden).map((message) => (
        <MessageDot key={message.send.id} message={message} moment={moment} onClick={() => onSelect(message.send)} />
      ))}
      {lanes.map((lane) => (
        <Node key={lane.id} lane={lane} moment={moment} isChosen={side.includes(lane)} onToggle={() => onToggle(lane)} />
      ))}
      {isLong && <line class="knife" x1={line[0].x} y1={line[0].y} x2={line[1].x} y2={line[1].y} />}
    </svg>
  );
}

function Links({ moment, lanes }: { moment: Moment; lanes: Lane[] }) {
  const cuts = activeCuts(moment);
  const intact: string[] = [];
  const broken: string[] = [];
  for (const from of lanes) {
    for (const to of lanes.slice(from.row + 1).filter((to) => to.member !== from.member)) {
      const [start, end] = [placeOf(from.row, lanes.length), placeOf(to.row, lanes.length)];
      const isBroken = cuts.some((cut) => cut.breaks(from, to) || cut.breaks(to, from));
      (isBroken ? broken : intact).push(`M${start.x} ${start.y}L${end.x} ${end.y}`);
    }
  }
  return (
    <>
      {lanes.length <= CAPTIONED_NODES_MAX && <path class="links" d={intact.join("")} />}
      <path class="links is-broken" data-count={broken.length} d={broken.slice(0, BROKEN_LINKS_MAX).join("")} />
    </>
  );
}

function MessageDot({ message, moment: { run, time }, onClick }: { message: Message; moment: Moment; onClick: () => void }) {
  const [from, to] = [message.send.node, message.send.peer].map((id) => run.lanes.get(id ?? ""));
  if (!from || !to || from === to) {
    return null;
  }
  const [start, end] = [placeOf(from.row, run.lanes.size), placeOf(to.row, run.lanes.size)];
  const length = Math.hypot(end.x - start.x, end.y - start.y);
  const margin = Math.min(nodeRadius(run.lanes.size) + 6, length / 2);
  const progress = Math.min(1, (time - message.send.time) / (message.end - message.send.time || 1));
  const travelled = margin + (length - 2 * margin) * progress * (message.isLost ? LOST_AT : 1);
  const degrees = (Math.atan2(end.y - start.y, end.x - start.x) * 180) / Math.PI;
  return (
    <g class={`message layer-${message.layer}`} transform={`translate(${start.x} ${start.y}) rotate(${degrees}) translate(${travelled} 0)`} onClick={onClick}>
      <title>{message.type}</title>
      <circle class="target" r={11} />
      <path class="trail" d="M0-3.5-18 0 0 3.5z" />
      <circle class={message.isLost ? "is-lost" : undefined} r={message.layer === "background" ? 3.5 : 5} />
    </g>
  );
}

interface NodeProps {
  lane: Lane;
  moment: Moment;
  isChosen: boolean;
  onToggle: () => void;
}

function Node({ lane, moment, isChosen, onToggle }: NodeProps) {
  const { run, cursor } = moment;
  const election = timersAt(moment, lane).find(({ name }) => name === "election");
  const state = stateAt(run.histories.get(lane.id), cursor);
  const count = run.lanes.size;
  const { x, y } = placeOf(lane.row, count);
  const radius = nodeRadius(count);
  const role = [roleName(run.header.protocol, state.role), epochText(run.header.protocol, state.epoch)].filter(Boolean).join(" · ");
  const standing = state.status === "up" ? role : state.status === "off" ? "not started" : state.status;
  const detail = state.status === "down" ? "" : state.detail;
  const summary = [lane.label, lane.isByzantine ? "Byzantine" : "", standing, detail].filter(Boolean).join(", ");
  // Captions go outside the ring, where no link crosses them.
  const { width, height } = sizeOf(count);
  const offset = Math.round(x - width / 2);
  const side = Math.round(y) < height / 2 ? "above" : "below";
  const captionY = side === "above" ? -radius - (standing && detail ? 23 : 9) : radius + 17;
  const captionX = Math.sign(offset) * Math.max(CAPTION_SHIFT[side], CAPTION_OFFSET_MIN - Math.abs(offset));
  const focus = useFocus().node(lane.label);
  return (
    <g
      class={`node tone-${toneOf(state)} is-${state.status}${lane.isByzantine ? " is-byzantine" : ""}`}
      transform={`translate(${x} ${y})`}
      role="button"
      tabindex={0}
      aria-label={summary}
      aria-pressed={isChosen}
      data-focus={focus}
      onClick={onToggle}
      onKeyDown={(event) => {
        if (event.key === "Enter" || event.key === " ") {
          event.preventDefault();
          onToggle();
        }
      }}
    >
      <title>{summary}</title>
      <circle class="halo" r={radius + 5} />
      <circle class="body" r={radius} />
      {election && <circle class="countdown" r={radius - 3} pathLength={1} stroke-dasharray={`${election.share.toFixed(3)} 1`} />}
      {radius >= 9 && (
        <text class="name" font-size={radius * 0.6 + 1.5}>
          {lane.label}
        </text>
      )}
      {count <= CAPTIONED_NODES_MAX && (
        <text class="caption" y={captionY}>
          <tspan x={captionX}>{standing}</tspan>
          <tspan class={`detail tone-${state.detailTone}`} x={captionX} dy={standing ? 14 : 0}>
            {detail}
          </tspan>
        </text>
      )}
    </g>
  );
}

function inFlight({ run, time, cursor }: Moment, hidden: Layer[]): Message[] {
  const isUnderWay = ({ send, outcome, isLost, end }: Message) =>
    send.index < cursor && (outcome && !isLost ? outcome.index >= cursor : time < end);
  const messages = messagesBetween(run.messages, time, time);
  return messages.filter((message) => isUnderWay(message) && !hidden.includes(message.layer)).slice(-MESSAGES_MAX);
}

/** Clockwise from the top. */
function placeOf(row: number, count: number): Point {
  const angle = (2 * Math.PI * row) / count;
  const { width, height } = sizeOf(count);
  const radius = count === 1 ? 0 : count <= COMPACT_NODES_MAX ? 72 : count <= CAPTIONED_NODES_MAX ? 106 : 142;
  // An odd ring has no node at the bottom, and is centred by moving it down.
  const drop = count % 2 === 1 && count > 1 ? (radius * (1 - Math.cos(Math.PI / count))) / 2 : 0;
  return { x: width / 2 + radius * Math.sin(angle), y: height / 2 + drop - radius * Math.cos(angle) };
}

function sizeOf(count: number): Size {
  return count <= COMPACT_NODES_MAX ? COMPACT : ROOMY;
}

function nodeRadius(count: number): number {
  return count <= 6 ? 19 : count <= CAPTIONED_NODES_MAX ? 17 : Math.min(17, 360 / count);
}

function pointIn(event: PointerEvent & { currentTarget: SVGSVGElement }): Point {
  const { x, y } = new DOMPoint(event.clientX, event.clientY).matrixTransform(event.currentTarget.getScreenCTM()?.inverse());
  return { x, y };
}

function isLeftOf([start, end]: [Point, Point], point: Point): boolean {
  return (end.x - start.x) * (point.y - start.y) < (end.y - start.y) * (point.x - start.x);
}

function smallerSide(lanes: Lane[], isLeft: (lane: Lane) => boolean): Lane[] {
  const left = lanes.filter(isLeft);
  return left.length * 2 <= lanes.length ? left : lanes.filter((lane) => !isLeft(lane));
}
