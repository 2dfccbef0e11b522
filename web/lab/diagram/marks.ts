// Draws the events that stand out: those of the narration, and the outcomes of transactions.

import { labelOf } from "../model/lanes";
import { between } from "../model/search";
import { wordingOf } from "../model/services";
import { field, type TraceEvent } from "../model/trace";
import { answerText, requestText } from "../model/words";
import type { Color, Pen } from "./pen";
import { AXIS, GUTTER, HEADROOM, pointOf, type Point, type Scene } from "./scene";

/** With more marks of a kind in view they are small, and have no captions. */
const DETAILED_MARKS_MAX = 50;
const CAPTIONED_LANE_HEIGHT_MIN = 30;
const CAPTION_DISTANCE = 14.5;
const CAPTION_STYLE = { size: 10, align: "center", isBold: true } as const;

export function drawMarks(pen: Pen, scene: Scene, from: number, to: number): void {
  const { run, x, height } = scene;
  const marker = new Marker(pen, scene);
  const isSparse = (items: { time: number }[]) => between(items, scene.from, scene.to).length <= DETAILED_MARKS_MAX;

  const hasFewNotes = isSparse(run.notes);
  for (const { event, tone } of between(run.notes, from, to).filter((note) => note.event.kind !== "net")) {
    if (event.kind === "violation") {
      pen.line({ x: x(event.time), y: HEADROOM / 2 }, { x: x(event.time), y: height - AXIS }, "bad", { width: 2 });
    }
    if (event.kind === "violation" || (event.kind === "crash" && hasFewNotes)) {
      pen.cross(marker.large(event, tone, 7, ""), 2.8, "surface", 1.7);
    } else if (hasFewNotes) {
      marker.large(event, tone, 4.5, captionOf(scene, event));
    } else {
      marker.small(event, tone);
    }
  }

  const hasFewOutcomes = isSparse(run.outcomes);
  for (const event of between(run.outcomes, from, to)) {
    const color = event.name === "Done(Commit)" ? "good" : "bad";
    if (hasFewOutcomes) {
      drawOutcomeSign(pen, marker.large(event, color, 6, `T${event.operation}`), color === "good");
    } else {
      marker.small(event, color);
    }
  }
}

/** A tick for a commit, and a bar for an abort. */
function drawOutcomeSign(pen: Pen, { x, y }: Point, isCommit: boolean): void {
  if (isCommit) {
    pen.tick({ x, y }, 3, "surface");
  } else {
    pen.line({ x: x - 3, y }, { x: x + 3, y }, "surface", { width: 1.8 });
  }
}

function captionOf({ run }: Scene, event: TraceEvent): string {
  const name = event.name.replace("-", " ").slice(0, 24);
  switch (event.kind) {
    case "x.block":
      return `block ${field(event, "height")}`;
    case "x.attack":
      return name;
    case "state":
      return event.peer === undefined ? "" : `${labelOf(run.lanes, event.peer)} ${name}`;
    case "invoke":
      return requestText(event).slice(0, 24);
    case "return":
      return event.node === undefined || event.name === "refused" ? answerText(event, run.staleReads).slice(0, 24) : "";
    default:
      return wordingOf(event, labelOf(run.lanes, event.peer))?.caption.slice(0, 24) ?? "";
  }
}

/** Draws marks from left to right, and leaves out what would only cover its neighbour. */
class Marker {
  /** By their height in the picture. */
  private readonly captionsEnd = new Map<number, number>();
  private readonly lastSmall = new Map<number, number>();

  constructor(
    private readonly pen: Pen,
    private readonly scene: Scene,
  ) {}

  large(event: TraceEvent, color: Color, radius: number, caption: string): Point {
    const point = pointOf(this.scene, event);
    this.pen.dot(point, radius + 1.5, "surface");
    this.pen.dot(point, radius, color);
    if (caption !== "" && this.scene.laneHeight >= CAPTIONED_LANE_HEIGHT_MIN) {
      // A client's answer stands below the lane, where its request cannot crowd it out.
      const isAnswer = event.kind === "return" && event.node === undefined;
      this.caption(caption, { x: point.x, y: point.y + (isAnswer ? CAPTION_DISTANCE : -CAPTION_DISTANCE) }, color);
    }
    return point;
  }

  small(event: TraceEvent, color: Color): void {
    const point = pointOf(this.scene, event);
    if (Math.abs(point.x - (this.lastSmall.get(point.y) ?? -Infinity)) >= 3) {
      this.lastSmall.set(point.y, point.x);
      this.pen.dot(point, 2.5, color);
    }
  }

  private caption(text: string, { x, y }: Point, color: Color): void {
    const width = this.pen.measure(text, CAPTION_STYLE) + 6;
    // The names of the lanes would cover what is further left.
    const left = Math.max(x - width / 2, GUTTER);
    if (left >= (this.captionsEnd.get(y) ?? 0)) {
      this.captionsEnd.set(y, left + width);
      this.pen.box(left, y - 6.5, width, 12, "surface", 0.88, 4);
      this.pen.text(text, { x: left + width / 2, y }, color, CAPTION_STYLE);
    }
  }
}
