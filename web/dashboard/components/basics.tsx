// The small parts that every page is made of.

import { type ComponentChildren, Fragment } from "preact";

export type Tone = "good" | "warning" | "bad" | "accent" | "neutral";

interface Children {
  children?: ComponentChildren;
}

const SERIES_COLORS = 6;

/** The design token of the `index`-th of several things that only need telling apart. */
export function seriesToken(index: number): string {
  return `--series-${(index % SERIES_COLORS) + 1}`;
}

export function Swatch({ token }: { token: string }) {
  return <span class="swatch" style={{ background: `var(${token})` }} />;
}

export function Badge({ tone = "neutral", hasDot, children }: Children & { tone?: Tone; hasDot?: boolean }) {
  return <span class={`badge ${tone}${hasDot ? " dotted" : ""}`}>{children}</span>;
}

export function Card({ title, aside, children }: Children & { title: ComponentChildren; aside?: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>{title}</h2>
        {aside && <div class="aside">{aside}</div>}
      </header>
      {children}
    </section>
  );
}

/** Named figures side by side. Those without a value are left out. */
export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  const known = facts.filter(([, value]) => value !== null && value !== undefined && value !== false);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** `number` aligns right, and `optional` hides the column on a narrow screen. */
  class?: string;
}

interface TableProps<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  rowKey: (row: Row) => string;
  /** What to show below a row, if anything. */
  details?: (row: Row) => ComponentChildren;
}

export function Table<Row>({ label, columns, rows, rowKey, details }: TableProps<Row>) {
  return (
    <div class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <th key={column.title} scope="col" class={column.class}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => {
            const below = details?.(row);
            return (
              <Fragment key={rowKey(row)}>
                <tr>
                  {columns.map((column) => (
                    <td key={column.title} class={column.class}>
                      {column.cell(row)}
                    </td>
                  ))}
                </tr>
                {below && (
                  <tr class="row-details">
                    <td colSpan={columns.length}>{below}</td>
                  </tr>
                )}
              </Fragment>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

/** One of the server's messages, in which backticks mark commands and settings. */
export function Prose({ text }: { text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part))}</>;
}

export function Tile({ name, note, tone, children }: Children & { name: string; note: string; tone?: Tone }) {
  return (
    <div class={tone}>
      <dt>{name}</dt>
      <dd class="figure">{children}</dd>
      <dd class="muted clip">{note}</dd>
    </div>
  );
}

/** A bar that is `share` full. The figure itself must stand beside it. */
export function Meter({ share, tone = "accent" }: { share: number; tone?: Tone }) {
  return (
    <span class={`meter ${tone}`}>
      <span style={{ width: `${Math.min(1, share) * 100}%` }} />
    </span>
  );
}

/** The shape of a series that starts at zero, without axes. */
export function Sparkline({ values }: { values: number[] }) {
  const top = Math.max(...values) * 1.15 || 1;
  const points = values.map((value, index) => `${(index / (values.length - 1)) * 100},${23 - (value / top) * 22}`).join(" ");
  return (
    <svg class="sparkline" viewBox="0 0 100 24" preserveAspectRatio="none" aria-hidden="true">
      {values.length > 1 && <polygon points={`0,24 ${points} 100,24`} />}
      {values.length > 1 && <polyline points={points} />}
    </svg>
  );
}
