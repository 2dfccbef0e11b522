// Draws one frame of the space-time diagram.

import type { Message } from "../model/messages";
import { isSuccess } from "../model/requests";
import { isShown } from "../model/run";
import { between, countWhile } from "../model/search";
import { causesOf, type TraceEvent } from "../model/trace";
import { drawAxis, drawBandLabels, drawFaults, drawLaneNames, drawLanes } from "./backdrop";
import { drawMarks } from "./marks";
import type { Color, Pen, TextStyle } from "./pen";
import { AXIS, GUTTER, pointOf, type Arrow, type Point, type Scene } from "./scene";

/** How many causes of the selected event are shown, here and in the inspector. */
export const CAUSES_MAX = 8;
/** With more arrows in view they get no heads and no names. */
const DETAILED_ARROWS_MAX = 260;
/** How far from the sender's lane an arrow's name stands: beyond the captions of marks, if it then keeps clear of the next lane. */
const NAME_DISTANCE = 30;
const NAME_HEIGHT = 14;
const FOCUS_WIDTH = 6;
const DENSITY_BAR_WIDTH = 4;
/** How many earlier requests may still be open at the left edge. */
const OPERATIONS_LOOK_BACK = 200;

/** What a frame draws attention to. */
interface Emphasis {
  now: number;
  selected: TraceEvent | undefined;
  /** The arrows that a guide points at. */
  focused: Arrow[];
}

export function drawFrame(pen: Pen, scene: Scene, { now, selected, focused }: Emphasis): void {
  const { width, height, arrows } = scene;
  pen.box(0, 0, width, height, "surface");
  drawAxis(pen, scene);
  drawFaults(pen, scene);
  drawLanes(pen, scene);
  if (arrows) {
    focused.forEach(({ start, end }) => pen.line(start, end, "focus", { width: FOCUS_WIDTH }));
    drawArrows(pen, arrows);
    drawEvents(pen, scene);
  } else {
    drawDensity(pen, scene);
  }
  drawOperations(pen, scene, now);
  const names = placeArrowNames(pen, scene, focused);
  names.filter(({ isFocused }) => !isFocused).forEach((name) => drawArrowName(pen, name));
  drawBandLabels(pen, scene);
  drawMarks(pen, scene, now + 1, scene.to);
  drawNow(pen, scene, now);
  drawMarks(pen, scene, scene.from, now);
  names.filter(({ isFocused }) => isFocused).forEach((name) => drawArrowName(pen, name));
  if (selected) {
    drawSelection(pen, scene, selected);
  }
  drawLaneNames(pen, scene);
}

function drawArrows(pen: Pen, arrows: Arrow[]): void {
  const isDetailed = arrows.length <= DETAILED_ARROWS_MAX;
  for (const { message, start, end } of arrows) {
    const isBackground = message.layer === "background";
    const alpha = (isBackground ? 0.4 : 0.85) * (isDetailed ? 1 : 0.65);
    const width = isDetailed && !isBackground ? 1.25 : 1;
    const color = colorOf(message);
    pen.line(start, end, color, { width, alpha, dash: message.isLost && isDetailed ? [3, 3] : [] });
    if (message.isLost) {
      pen.cross(end, isDetailed ? 3 : 2, "bad", isDetailed ? 1.4 : 1);
    } else if (isDetailed && start.y !== end.y) {
      pen.arrowhead(start, end, 7, color, alpha);
    }
  }
}

function colorOf({ layer, isRefusal }: Message): Color {
  return isRefusal ? "bad" : layer;
}

interface ArrowName extends Point {
  text: string;
  width: number;
  color: Color;
  isFocused: boolean;
}

/** Names one arrow of each broadcast, where there is room. The focused ones go first, and then the rare kinds. */
function placeArrowNames(pen: Pen, { arrows = [], laneHeight }: Scene, focused: Arrow[]): ArrowName[] {
  const layers = arrows.length <= DETAILED_ARROWS_MAX ? ["election", "request", "reply"] : [];
  const others = layers.flatMap((layer) => arrows.filter(({ message }) => message.layer === layer));
  const distance = laneHeight >= NAME_DISTANCE + NAME_HEIGHT ? NAME_DISTANCE : laneHeight / 2;
  const placed: ArrowName[] = [];
  for (const arrow of new Set([...focused, ...others].filter(({ start, end }) => start.y !== end.y))) {
    const { message, start, end } = arrow;
    const isFocused = focused.includes(arrow);
    const part = Math.min(0.5, distance / Math.abs(end.y - start.y));
    const at = { x: start.x + (end.x - start.x) * part, y: start.y + (end.y - start.y) * part };
    const text = message.type.slice(0, 24);
    const width = pen.measure(text, nameStyle(isFocused)) + 6;
    const isCrowded = placed.some((other) => {
      const gap = Math.abs(other.x - at.x) - (other.width + width) / 2;
      return other.text === text ? gap < 30 : gap < 4 && Math.abs(other.y - at.y) < NAME_HEIGHT;
    });
    if (!isCrowded && at.x - width / 2 > GUTTER) {
      placed.push({ ...at, text, width, color: colorOf(message), isFocused });
    }
  }
  return placed;
}

function drawArrowName(pen: Pen, { x, y, text, width, color, isFocused }: ArrowName): void {
  pen.box(x - width / 2, y - NAME_HEIGHT / 2, width, NAME_HEIGHT, isFocused ? "focus" : "surface", isFocused ? 1 : 0.88, 4);
  pen.text(text, { x, y }, isFocused ? "text" : color, nameStyle(isFocused));
}

function nameStyle(isFocused: boolean): TextStyle {
  return { size: 10, align: "center", isBold: isFocused };
}

/** Events that are not the end of an arrow. */
function drawEvents(pen: Pen, scene: Scene): void {
  const { run, from, to, hidden } = scene;
  for (const event of between(run.events, from, to)) {
    if (event.node !== undefined && event.message === undefined && isShown(run, event, hidden)) {
      pen.dot(pointOf(scene, event), 2, "faint");
    }
  }
}

function drawDensity(pen: Pen, { run, from, span, width, laneHeight, y }: Scene): void {
  const columns = Math.floor((width - GUTTER) / DENSITY_BAR_WIDTH);
  const rows = [...run.lanes.values()].map((lane) => {
    const before = (column: number) => countWhile(lane.events, (event) => event.time < from + (span * column) / columns);
    const edges = Array.from({ length: columns + 1 }, (_, column) => before(column));
    return { middle: y(lane.id) ?? 0, counts: edges.slice(1).map((edge, column) => edge - (edges[column] ?? 0)) };
  });
  const most = Math.max(1, ...rows.map((row) => Math.max(...row.counts)));
  for (const { middle, counts } of rows) {
    counts.forEach((count, column) => {
      const size = Math.round(Math.sqrt(count / most) * laneHeight * 0.4);
      pen.box(GUTTER + column * DENSITY_BAR_WIDTH, middle - size, DENSITY_BAR_WIDTH - 1, 2 * size, "request", 0.45);
    });
  }
}

/** Each request is a bar from its start to its answer. It has the colour of that answer only once it has come. */
function drawOperations(pen: Pen, { run, from, to, x, y, width }: Scene, now: number): void {
  const middle = y(undefined);
  if (middle === undefined) {
    return;
  }
  const first = Math.max(0, countWhile(run.operations, (operation) => operation.time < from) - OPERATIONS_LOOK_BACK);
  const last = countWhile(run.operations, (operation) => operation.time <= to);
  const drawnUpTo = { good: 0, bad: 0, waiting: 0 };
  for (const { time, result } of run.operations.slice(first, last)) {
    const color = !result || result.time > now ? "waiting" : isSuccess(result, run.staleReads) ? "good" : "bad";
    const left = Math.max(x(time), GUTTER - 8);
    const right = Math.min(Math.max(x(result?.time ?? run.end), x(time) + 3), width + 8);
    if (right > left && right > drawnUpTo[color] + 1) {
      pen.box(left, middle + (color === "good" ? -6 : 1), right - left, 5, color, 0.75, right - left > 10 ? 2.5 : 0);
      drawnUpTo[color] = right;
    }
  }
}

/** Fades what has not happened yet. */
function drawNow(pen: Pen, { x, width, height }: Scene, now: number): void {
  const left = x(now);
  pen.box(left, 0, Math.max(width - left, 0), height - AXIS, "surface", 0.68);
  pen.line({ x: left, y: 4 }, { x: left, y: height - AXIS + 4 }, "text", { width: 1.25, alpha: 0.8 });
  pen.arrowhead({ x: left, y: -10 }, { x: left, y: 9 }, 10, "text");
}

function drawSelection(pen: Pen, scene: Scene, selected: TraceEvent): void {
  const point = pointOf(scene, selected);
  let effect = point;
  for (const event of causesOf(scene.run.events, selected, CAUSES_MAX)) {
    const cause = pointOf(scene, event);
    pen.line(cause, effect, "text", { width: 2.25, alpha: 0.8 });
    pen.dot(cause, 3.25, "text");
    effect = cause;
  }
  pen.dot(point, 11, "text", 0.12);
  pen.circle(point, 7, "text", 2);
}
