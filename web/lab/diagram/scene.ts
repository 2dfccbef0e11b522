// What one frame of the space-time diagram shows, and where. Time runs from left to right, and each node has a lane.

import type { Highlights } from "../focus";
import { labelOf } from "../model/lanes";
import { messagesBetween, type Message } from "../model/messages";
import { isShown, type Layer, type Run } from "../model/run";
import { between, countWhile } from "../model/search";
import type { TraceEvent } from "../model/trace";
import type { TimeWindow } from "../usePlayer";

export interface Point {
  x: number;
  y: number;
}

export interface Arrow {
  message: Message;
  start: Point;
  end: Point;
}

export interface Scene extends TimeWindow {
  run: Run;
  hidden: Layer[];
  to: number;
  width: number;
  height: number;
  laneHeight: number;
  x: (time: number) => number;
  /** The middle of a node's lane. Events without a node are in the clients' lane, if there is one. */
  y: (node: string | undefined) => number | undefined;
  /** Missing if there are too many events to draw one by one. */
  arrows: Arrow[] | undefined;
}

/** The width of the lanes' names. */
export const GUTTER = 54;
/** The height of the time axis. */
export const AXIS = 26;
/** Room above the lanes for the names of faults. */
export const HEADROOM = 20;
const LANE_HEIGHT_MIN = 18;
/** With more events in view, lanes show their density instead. This bounds the work of a frame. */
const EVENTS_MAX = 3000;
/** A lost message is drawn this far along its way. */
export const LOST_AT = 0.55;
const PICK_RADIUS = 9;

export function rowCount(run: Run): number {
  return run.lanes.size + (run.operations.length > 0 ? 1 : 0);
}

export function heightMin(run: Run): number {
  return HEADROOM + rowCount(run) * LANE_HEIGHT_MIN + AXIS;
}

export function layOut(run: Run, { from, span }: TimeWindow, hidden: Layer[], width: number, height: number): Scene {
  const to = from + span;
  const laneHeight = (height - HEADROOM - AXIS) / Math.max(rowCount(run), 1);
  const x = (time: number) => GUTTER + ((time - from) / span) * (width - GUTTER);
  const y = (node: string | undefined) => {
    const clients = run.operations.length > 0 ? run.lanes.size : undefined;
    const row = node === undefined ? clients : run.lanes.get(node)?.row;
    return row === undefined ? undefined : HEADROOM + (row + 0.5) * laneHeight;
  };
  const scene: Scene = { run, hidden, from, span, to, width, height, laneHeight, x, y, arrows: undefined };
  const count = countWhile(run.events, (event) => event.time <= to) - countWhile(run.events, (event) => event.time < from);
  if (count <= EVENTS_MAX) {
    const shown = messagesBetween(run.messages, from, to).filter((message) => !hidden.includes(message.layer));
    scene.arrows = shown.slice(-EVENTS_MAX).flatMap((message) => arrowOf(scene, message) ?? []);
  }
  return scene;
}

export function arrowOf({ x, y }: Scene, message: Message): Arrow | undefined {
  const { node, peer, time } = message.send;
  const [fromY, toY] = [y(node ?? ""), y(peer ?? "")];
  if (fromY === undefined || toY === undefined) {
    return undefined;
  }
  const part = message.isLost ? LOST_AT : 1;
  const start = { x: x(time), y: fromY };
  return { message, start, end: { x: start.x + (x(message.end) - start.x) * part, y: fromY + (toY - fromY) * part } };
}

/** The arrows sent up to `now` that a guide points at, each with the entry of the focus that names it. */
export function focusedArrows({ run, arrows = [] }: Scene, now: number, highlights: Highlights): Map<Arrow, string> {
  const focused = new Map<Arrow, string>();
  for (const arrow of arrows) {
    const { send, type } = arrow.message;
    const entry = send.time <= now && highlights.message(labelOf(run.lanes, send.node), labelOf(run.lanes, send.peer), type);
    if (entry) {
      focused.set(arrow, entry);
    }
  }
  return focused;
}

/** Where an event is drawn. Faults and violations, which have no lane, are at the top. */
export function pointOf(scene: Scene, event: TraceEvent): Point {
  const message = event.kind === "drop" ? scene.run.messages.byNumber.get(event.message ?? -1) : undefined;
  const lostAt = message?.isLost ? arrowOf(scene, message)?.end : undefined;
  const hasLane = event.node !== undefined || event.kind === "invoke" || event.kind === "return";
  return lostAt ?? { x: scene.x(event.time), y: (hasLane ? scene.y(event.node) : undefined) ?? HEADROOM / 2 };
}

/** The event at a point: the nearest one, or else the sending of the message that passes there. */
export function pick(scene: Scene, point: Point): TraceEvent | undefined {
  const { run, hidden, from, span, width } = scene;
  const timeAt = (x: number) => from + ((x - GUTTER) / (width - GUTTER)) * span;
  const nearby = between(run.events, timeAt(point.x - PICK_RADIUS), timeAt(point.x + PICK_RADIUS));
  const events = nearby.filter((event) => isShown(run, event, hidden));
  return (
    nearest(events, (event) => distance(pointOf(scene, event), point)) ??
    nearest(scene.arrows ?? [], (arrow) => distanceToArrow(arrow, point) * 2)?.message.send
  );
}

function nearest<T>(items: T[], distanceOf: (item: T) => number): T | undefined {
  let best: T | undefined;
  let least = PICK_RADIUS;
  for (const item of items) {
    const distance = distanceOf(item);
    if (distance < least) {
      [best, least] = [item, distance];
    }
  }
  return best;
}

function distance(one: Point, other: Point): number {
  return Math.hypot(one.x - other.x, one.y - other.y);
}

function distanceToArrow({ start, end }: Arrow, point: Point): number {
  const [dx, dy] = [end.x - start.x, end.y - start.y];
  const along = ((point.x - start.x) * dx + (point.y - start.y) * dy) / (dx * dx + dy * dy || 1);
  const part = Math.max(0, Math.min(1, along));
  return distance({ x: start.x + dx * part, y: start.y + dy * part }, point);
}
