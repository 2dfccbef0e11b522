// The space-time diagram of one run. Click selects an event, drag moves through time, and Ctrl with the wheel zooms.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { useTheme } from "../../shared/theme";
import { useFocus } from "../focus";
import type { Run } from "../model/run";
import { formatTime } from "../model/time";
import type { TraceEvent } from "../model/trace";
import { describe } from "../model/words";
import type { Player } from "../usePlayer";
import { drawFrame } from "./draw";
import { readPalette } from "./palette";
import { Pen } from "./pen";
import { focusedArrows, GUTTER, heightMin, layOut, pick, type Point } from "./scene";

interface Props {
  run: Run;
  player: Player;
  selected: TraceEvent | undefined;
  onSelect: (event: TraceEvent) => void;
}

/** A pointer that moves fewer pixels than this is a click. */
const DRAG_THRESHOLD = 4;

export function Diagram({ run, player, selected, onSelect }: Props) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const drag = useRef<{ x: number; hasMoved: boolean } | undefined>(undefined);
  const [{ width, height }, setSize] = useState({ width: 0, height: 0 });
  const [hover, setHover] = useState<Point | undefined>(undefined);
  const theme = useTheme();
  const palette = useMemo(readPalette, [theme]);
  const { window, view } = player;
  const scene = useMemo(
    () => layOut(run, window, view.hidden, width, height),
    [run, window.from, window.span, view.hidden, width, height],
  );
  const now = view.position.time;
  const highlights = useFocus();
  const focused = useMemo(() => focusedArrows(scene, now, highlights), [scene, now, highlights]);
  const highlighted = [...new Set(focused.values())].join(", ");

  useLayoutEffect(() => {
    const frame = canvas.current?.parentElement;
    if (!frame) {
      return undefined;
    }
    // Whole pixels, so that the browser need not resample the canvas.
    const measure = () => setSize({ width: frame.clientWidth, height: frame.clientHeight });
    const observer = new ResizeObserver(measure);
    observer.observe(frame);
    measure();
    return () => observer.disconnect();
  }, []);

  useLayoutEffect(() => {
    const context = canvas.current?.getContext("2d", { alpha: false });
    if (context && width > GUTTER) {
      context.setTransform(context.canvas.width / width, 0, 0, context.canvas.height / height, 0, 0);
      drawFrame(new Pen(context, palette), scene, { now, selected, focused: [...focused.keys()] });
    }
  }, [scene, palette, now, selected, focused, devicePixelRatio]);

  const panBy = (pixels: number) => player.pan((pixels / (width - GUTTER)) * window.span);
  const onMove = (event: PointerEvent) => {
    const dragging = drag.current;
    setHover(dragging || event.pointerType === "touch" ? undefined : { x: event.offsetX, y: event.offsetY });
    if (dragging && (dragging.hasMoved || Math.abs(event.clientX - dragging.x) > DRAG_THRESHOLD)) {
      panBy(dragging.x - event.clientX);
      drag.current = { x: event.clientX, hasMoved: true };
    }
  };
  const onUp = (event: PointerEvent) => {
    const clicked = drag.current?.hasMoved === false && pick(scene, { x: event.offsetX, y: event.offsetY });
    drag.current = undefined;
    if (clicked) {
      onSelect(clicked);
    }
  };
  const onWheel = (event: WheelEvent) => {
    if (event.ctrlKey || event.metaKey) {
      event.preventDefault();
      player.zoom(Math.exp(event.deltaY / 300));
    } else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
      event.preventDefault();
      panBy(event.deltaX);
    }
  };

  const hovered = hover && !player.isPlaying ? pick(scene, hover) : undefined;
  return (
    <div class="diagram" style={{ "--height-min": `${heightMin(run)}px` }}>
      <canvas
        ref={canvas}
        class={hovered ? "is-over-event" : undefined}
        style={{ width: `${width}px`, height: `${height}px` }}
        role="img"
        aria-label={`Space-time diagram. The arrow keys step through its events.${highlighted && ` Highlighted: ${highlighted}`}`}
        width={Math.round(width * devicePixelRatio)}
        height={Math.round(height * devicePixelRatio)}
        onPointerDown={(event) => {
          event.currentTarget.setPointerCapture(event.pointerId);
          drag.current = { x: event.clientX, hasMoved: false };
        }}
        onPointerMove={onMove}
        onPointerUp={onUp}
        onPointerCancel={() => (drag.current = undefined)}
        onPointerLeave={() => setHover(undefined)}
        onWheel={onWheel}
      />
      {hover && hovered && (
        <div class={hover.x > width / 2 ? "tooltip is-left" : "tooltip"} style={{ left: `${hover.x}px`, top: `${hover.y}px` }}>
          {describe(hovered, run)}
        </div>
      )}
      {window.from > run.end && <div class="diagram-hint">This run ended at {formatTime(run.end, 1)}.</div>}
      {!scene.arrows && <div class="diagram-hint">Events per lane. Zoom in for messages.</div>}
    </div>
  );
}
