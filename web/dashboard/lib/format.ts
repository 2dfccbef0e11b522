// Numbers, durations and times for people.

/** Stands for a figure that is not known. */
export const NONE = "–";

const INTEGER = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const THREE_DIGITS = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });

export function integer(value: number): string {
  return INTEGER.format(value);
}

export function rate(value: number | undefined): string {
  if (value === undefined) {
    return NONE;
  }
  const decimals = value < 1 ? 2 : value < 10 ? 1 : 0;
  return COMPACT.format(Number(value.toFixed(decimals)));
}

export function percent(share: number | undefined): string {
  return share === undefined ? NONE : `${rate(share * 100)}%`;
}

export function plural(count: number, noun: string): string {
  return `${integer(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/** A value in the largest unit that it reaches. */
function scaled(value: number, units: [number, string][]): string {
  const [size, name] = units.find(([least], index) => Math.abs(value) >= least || index === units.length - 1) ?? [1, ""];
  return `${THREE_DIGITS.format(value / size)}\u00a0${name}`;
}

export function duration(seconds: number | undefined): string {
  if (seconds === undefined) {
    return NONE;
  }
  if (seconds === 0) {
    return "0";
  }
  return scaled(seconds, [
    [60, "min"],
    [1, "s"],
    [1e-3, "ms"],
    [1e-6, "µs"],
  ]);
}

export function bytes(size: number): string {
  return scaled(size, [
    [2 ** 30, "GiB"],
    [2 ** 20, "MiB"],
    [2 ** 10, "KiB"],
    [1, "B"],
  ]);
}

/** A long time, in whole units. From an hour on it has two, since "1 h" would also stand for nearly two. */
export function age(seconds: number): string {
  const whole = (size: number, next = Infinity) => Math.floor(Math.max(0, seconds) / size) % next;
  const parts: [number, string][] = [
    [whole(86_400), "d"],
    [whole(3600, 24), "h"],
    [whole(60, 60), "min"],
  ];
  const first = parts.findIndex(([count]) => count > 0);
  const shown = first < 0 ? [[whole(1), "s"]] : parts.slice(first, first + 2).filter(([count]) => count > 0);
  return shown.flat().join("\u00a0");
}

/** The time of day, with the date unless that is today. */
export function time(unixMs: number): string {
  const date = new Date(unixMs);
  if (Number.isNaN(date.getTime())) {
    return NONE;
  }
  return (date.toDateString() === new Date().toDateString() ? CLOCK : DATE).format(date);
}

/** One of the server's messages, which start in lower case and have no full stop. */
export function sentence(message: string): string {
  const text = message.trim();
  return text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
}

/** `slow_disk` as "slow disk". */
export function words(identifier: string): string {
  return identifier.replaceAll("_", " ");
}

export function sum(values: number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
