// Drawing primitives on a canvas, in the colours of the palette.

import { spellControls } from "../../shared/text";
import type { Palette } from "./palette";
import type { Point } from "./scene";

export type Color = Exclude<keyof Palette, "font">;

export interface Stroke {
  width?: number;
  alpha?: number;
  dash?: number[];
}

export interface TextStyle {
  align?: CanvasTextAlign;
  isBold?: boolean;
  size?: number;
}

const TEXT_SIZE = 11;

export class Pen {
  /** Setting a canvas's font is slow. */
  private font = "";

  constructor(
    private readonly context: CanvasRenderingContext2D,
    private readonly palette: Palette,
  ) {}

  box(x: number, y: number, width: number, height: number, color: Color, alpha = 1, radius = 0): void {
    if (radius > 0) {
      this.fill(color, alpha, (path) => path.roundRect(x, y, width, height, radius));
      return;
    }
    // A rectangle on whole pixels is filled many times faster than a path.
    this.context.globalAlpha = alpha;
    this.context.fillStyle = this.palette[color];
    this.context.fillRect(Math.round(x), Math.round(y), Math.round(width), Math.round(height));
  }

  line(from: Point, to: Point, color: Color, stroke: Stroke = {}): void {
    this.stroke(color, stroke, (path) => {
      path.moveTo(from.x, from.y);
      path.lineTo(to.x, to.y);
    });
  }

  dot({ x, y }: Point, radius: number, color: Color, alpha = 1): void {
    this.fill(color, alpha, (path) => path.arc(x, y, radius, 0, 2 * Math.PI));
  }

  circle({ x, y }: Point, radius: number, color: Color, width: number): void {
    this.stroke(color, { width }, (path) => path.arc(x, y, radius, 0, 2 * Math.PI));
  }

  cross({ x, y }: Point, radius: number, color: Color, width = 1.4): void {
    this.stroke(color, { width }, (path) => {
      path.moveTo(x - radius, y - radius);
      path.lineTo(x + radius, y + radius);
      path.moveTo(x - radius, y + radius);
      path.lineTo(x + radius, y - radius);
    });
  }

  tick({ x, y }: Point, radius: number, color: Color): void {
    this.stroke(color, { width: 1.6 }, (path) => {
      path.moveTo(x - radius, y);
      path.lineTo(x - radius / 3, y + radius * 0.75);
      path.lineTo(x + radius, y - radius * 0.75);
    });
  }

  arrowhead(from: Point, tip: Point, size: number, color: Color, alpha = 1): void {
    const angle = Math.atan2(tip.y - from.y, tip.x - from.x);
    this.fill(color, alpha, (path) => {
      path.moveTo(tip.x, tip.y);
      for (const spread of [-0.38, 0.38]) {
        path.lineTo(tip.x - size * Math.cos(angle + spread), tip.y - size * Math.sin(angle + spread));
      }
    });
  }

  text(text: string, { x, y }: Point, color: Color, style: TextStyle = {}): void {
    this.setFont(style);
    this.context.globalAlpha = 1;
    this.context.fillStyle = this.palette[color];
    this.context.fillText(spellControls(text), x, y);
  }

  measure(text: string, style: TextStyle = {}): number {
    this.setFont(style);
    return this.context.measureText(spellControls(text)).width;
  }

  private fill(color: Color, alpha: number, trace: (path: CanvasPath) => void): void {
    const { context } = this;
    context.globalAlpha = alpha;
    context.fillStyle = this.palette[color];
    context.beginPath();
    trace(context);
    context.fill();
  }

  private stroke(color: Color, { width = 1, alpha = 1, dash = [] }: Stroke, trace: (path: CanvasPath) => void): void {
    const { context } = this;
    context.globalAlpha = alpha;
    context.strokeStyle = this.palette[color];
    context.lineWidth = width;
    context.setLineDash(dash);
    context.beginPath();
    trace(context);
    context.stroke();
  }

  private setFont({ align = "left", isBold = false, size = TEXT_SIZE }: TextStyle): void {
    const font = `${isBold ? 600 : 500} ${size}px ${this.palette.font}`;
    if (font !== this.font) {
      this.context.font = this.font = font;
    }
    this.context.textAlign = align;
    this.context.textBaseline = "middle";
  }
}
