// The colours of the diagram, resolved from the style sheet for the current theme.

import { tokenColor } from "../../shared/theme";

const TOKENS = {
  surface: "--surface",
  muted: "--surface-muted",
  grid: "--border",
  line: "--border-strong",
  text: "--text",
  faint: "--text-muted",
  focus: "--focus",
  plain: "--tone-plain",
  leader: "--tone-leader",
  waiting: "--tone-waiting",
  good: "--tone-good",
  bad: "--tone-bad",
  hostile: "--tone-hostile",
  election: "--layer-election",
  request: "--layer-request",
  reply: "--layer-reply",
  background: "--layer-background",
};

export type Palette = Record<keyof typeof TOKENS | "font", string>;

export function readPalette(): Palette {
  const colors = Object.entries(TOKENS).map(([name, token]) => [name, tokenColor(token)]);
  return { ...Object.fromEntries(colors), font: getComputedStyle(document.body).fontFamily } as Palette;
}
