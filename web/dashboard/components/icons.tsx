// Line icons on a grid of 24.

function circle(x: number, y: number, radius: number): string {
  return `M${x - radius} ${y}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;
}

const PATHS = {
  cluster: `${circle(12, 6, 2.75)}${circle(5.5, 18, 2.75)}${circle(18.5, 18, 2.75)}M10.6 8.5l-3.8 7M13.4 8.5l3.8 7M8.3 18h7.4`,
  work: `${circle(12, 12, 9)}M12 7v5l3.5 2`,
  subscriptions: "M3.5 6h17v12h-17zM3.5 7l8.5 6.5L20.5 7",
  shards: "M4 4h6.5v6.5H4zM13.5 4H20v6.5h-6.5zM4 13.5h6.5V20H4zM13.5 13.5H20V20h-6.5z",
  sagas: "M3 19h5v-5h5V9h5V4.5M15 7l3-3 3 3",
  keys: `${circle(8, 16, 4)}M11 13l9-9M16.5 7.5l3 3`,
  locks: "M7 11h10a2 2 0 0 1 2 2v5a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2v-5a2 2 0 0 1 2-2zM8 11V8a4 4 0 0 1 8 0v3",
  transactions: "M4 8h15M15.5 4.5 19 8l-3.5 3.5M20 16H5M8.5 12.5 5 16l3.5 3.5",
  services: `${circle(5.5, 12, 2.5)}${circle(18.5, 6, 2.5)}${circle(18.5, 18, 2.5)}M8 12h2c3 0 2-6 6-6M10 12c3 0 2 6 6 6`,
  operations: "M4.2 18a9 9 0 1 1 15.6 0zM12 14l4-5",
  traces: "M4 6h16M7 12h7M12 18h7",
  anomalies: "M3 13h4l3-8 4 14 2.5-6H21",
  light: `${circle(12, 12, 4)}M12 3v1.5M12 19.5V21M3 12h1.5M19.5 12H21M5.6 5.6l1 1M17.4 17.4l1 1M5.6 18.4l1-1M17.4 6.6l1-1`,
  dark: "M20 14A8.2 8.2 0 1 1 10 4a7 7 0 0 0 10 10z",
  exit: "M10 4H5v16h5M10 12h10M16.5 8.5 20 12l-3.5 3.5",
  folder: "M3.5 6h6l2 2.5h9V19h-17z",
  file: "M6 3.5h8l4 4v13H6zM14 3.5v4h4",
  search: `${circle(11, 11, 6)}M15.5 15.5 20 20`,
  copy: "M9 9h11v11H9zM5.5 15H4V4h11v1.5",
  check: "M5 12.5l4.5 4.5L19 7.5",
  good: `${circle(12, 12, 9)}M8 12.5l2.8 2.8L16 9.5`,
  warning: "M12 4l9.5 16h-19zM12 10v4.5M12 17.3v.2",
  unknown: `${circle(12, 12, 9)}M8.5 12h7`,
  shield: "M12 3l7.5 3v6c0 4-3 7.5-7.5 9-4.5-1.5-7.5-5-7.5-9V6zM12 8.5v4M12 15.5v.2",
  more: `${circle(5.5, 12, 1)}${circle(12, 12, 1)}${circle(18.5, 12, 1)}`,
  back: "M19 12H5M10.5 6.5 5 12l5.5 5.5",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
