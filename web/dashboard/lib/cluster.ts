// The members and keyspaces, read every second on every page, and the rates that follow from successive readings.

import type { Tone } from "../components/basics";
import type { ApiError } from "./api";
import { plural, sum } from "./format";
import { type Histogram, merge, since } from "./histogram";
import { usePoll, useSteps } from "./poll";

const INTERVAL_MS = 1000;
const HISTORY_LENGTH = 60;
export const RECENT_STEPS = 5;

export interface Overview {
  cluster_id: string;
  served_by: string;
  members: Member[];
  keyspaces: Keyspace[];
}

export interface Member {
  id: string;
  name: string;
  client_urls: string[];
  is_learner: boolean;
  zone: string | null;
  is_draining: boolean;
  state: "up" | "down" | "silent";
  figures: Figures | null;
}

export interface Keyspace {
  name: string;
  model: string;
  consensus: string;
  leaders: (string | null)[];
}

/** Histograms by protocol, with `request` for all protocols and `sync` for the log. */
type Latencies = Partial<Record<string, Histogram>>;

export interface Requests {
  count: number;
  /** Those that failed or were rejected. */
  errors: number;
}

export interface Figures {
  version: string;
  read_at: number;
  started_at: number;
  memory_bytes: number;
  cpu_seconds: number;
  requests: Record<string, number>;
  errors: number;
  /** `errors` leaves out rejections. */
  services: { service: string; count: number; errors: number; all_errors: number }[];
  conditions: { name: string; severity: "warning" | "critical"; cause: string; advice: string }[];
  disk_free_bytes: number | null;
  latencies: Latencies;
  replicas: Replica[];
  rings: RingReplica[];
  redis: RedisPort[];
}

/** A Redis keyspace, as one member's port knows it. */
export interface RedisPort {
  keyspace: string;
  clients: number;
  hits: number;
  misses: number;
  evicted: [shard: number, keys: number][];
  maxmemory_bytes: number;
  quota_bytes: number;
  unknown_commands: [name: string, count: number][];
}

/** A member's part of an eventual keyspace. */
export interface RingReplica {
  keyspace: string;
  size_bytes: number;
  hints: number;
  keys_with_many_siblings: number;
  large_keys: number;
  repair_lag_seconds: number;
}

export interface Replica {
  keyspace: string;
  shard: number;
  is_catching_up: boolean;
  term: number;
  committed: number;
  applied: number;
  size_bytes: number;
  quota_bytes: number;
}

/** What happened between two readings. Rates are per second. */
export interface Step {
  /** By protocol. */
  requests: Map<string, number>;
  /** Requests that failed or were rejected. */
  errors: number;
  /** By service. */
  services: Map<string, Requests>;
  /** Log entries, by keyspace. */
  commits: Map<string, number>;
  /** Evicted keys, by keyspace. */
  evictions: Map<string, number>;
  /** Redis' lookups, by keyspace. */
  lookups: Map<string, { hits: number; misses: number }>;
  /** Cores, by member id. */
  cpu: Map<string, number>;
  latencies: Latencies;
}

export interface Cluster {
  overview?: Overview;
  history: Step[];
  error?: ApiError;
}

export function useCluster(): Cluster {
  const { data: overview, error } = usePoll<Overview>("dashboard/cluster", INTERVAL_MS);
  return { overview, error, history: useSteps(overview, HISTORY_LENGTH, stepBetween) };
}

function stepBetween(before: Overview, after: Overview): Step {
  const step: Step = { services: new Map(), requests: new Map(), errors: 0, commits: new Map(), evictions: new Map(), lookups: new Map(), cpu: new Map(), latencies: {} };
  const commits: ShardRates = new Map();
  const evictions: ShardRates = new Map();
  for (const { id, figures: now } of after.members) {
    const then = before.members.find((member) => member.id === id)?.figures;
    // A restart resets the counters.
    if (now && then && now.read_at > then.read_at && now.started_at < then.read_at) {
      addMember(step, id, then, now);
      addCommits(commits, then, now);
      addRedis(step, evictions, then, now);
    }
  }
  commits.forEach((shards, keyspace) => step.commits.set(keyspace, sum([...shards.values()])));
  evictions.forEach((shards, keyspace) => step.evictions.set(keyspace, sum([...shards.values()])));
  return step;
}

/** By keyspace and shard. */
type ShardRates = Map<string, Map<number, number>>;

/** Every replica applies the same entries, and one that is catching up does so faster than they are written. So the lowest rate counts. */
function addShardRate(rates: ShardRates, keyspace: string, shard: number, rate: number): void {
  const shards = rates.get(keyspace) ?? new Map<number, number>();
  rates.set(keyspace, shards.set(shard, Math.min(shards.get(shard) ?? Infinity, rate)));
}

function rateBetween(then: Figures, now: Figures): (increase: number) => number {
  return (increase) => Math.max(0, increase) / (now.read_at - then.read_at);
}

function addCommits(rates: ShardRates, then: Figures, now: Figures): void {
  for (const { keyspace, shard, committed } of now.replicas) {
    const earlier = replicasOf(then, keyspace).find((replica) => replica.shard === shard);
    if (earlier) {
      addShardRate(rates, keyspace, shard, rateBetween(then, now)(committed - earlier.committed));
    }
  }
}

function addRedis(step: Step, evictions: ShardRates, then: Figures, now: Figures): void {
  const perSecond = rateBetween(then, now);
  for (const port of now.redis) {
    const earlier = then.redis.find(({ keyspace }) => keyspace === port.keyspace) ?? port;
    const { hits = 0, misses = 0 } = step.lookups.get(port.keyspace) ?? {};
    step.lookups.set(port.keyspace, { hits: hits + perSecond(port.hits - earlier.hits), misses: misses + perSecond(port.misses - earlier.misses) });
    for (const [shard, keys] of port.evicted) {
      addShardRate(evictions, port.keyspace, shard, perSecond(keys - (new Map(earlier.evicted).get(shard) ?? keys)));
    }
  }
}

function addMember(step: Step, id: string, then: Figures, now: Figures): void {
  const perSecond = rateBetween(then, now);
  step.cpu.set(id, perSecond(now.cpu_seconds - then.cpu_seconds));
  step.errors += perSecond(now.errors - then.errors);
  for (const [protocol, total] of Object.entries(now.requests)) {
    step.requests.set(protocol, (step.requests.get(protocol) ?? 0) + perSecond(total - (then.requests[protocol] ?? 0)));
  }
  for (const { service } of now.services) {
    const added = (name: keyof Requests) => (step.services.get(service)?.[name] ?? 0) + perSecond(requestsOf(now, service)[name] - requestsOf(then, service)[name]);
    step.services.set(service, { count: added("count"), errors: added("errors") });
  }
  for (const [name, total] of Object.entries(now.latencies)) {
    step.latencies[name] = merge([step.latencies[name], total && since(then.latencies[name], total)]);
  }
}

/** Since the member started. */
export function requestsOf(figures: Figures | null, name: string): Requests {
  const totals = figures?.services.find(({ service }) => service === name);
  return { count: totals?.count ?? 0, errors: Math.max(totals?.errors ?? 0, totals?.all_errors ?? 0) };
}

export function ringOf(figures: Figures | null, keyspace: string): RingReplica | undefined {
  return figures?.rings.find((ring) => ring.keyspace === keyspace);
}

export function replicasOf(figures: Figures | null, keyspace: string): Replica[] {
  return figures?.replicas.filter((replica) => replica.keyspace === keyspace) ?? [];
}

/** Adds up a figure that every replica of a shard has, given each replica's. The largest counts. */
export function sumOfShards(figures: [shard: number, figure: number][]): number {
  return sum([...Map.groupBy(figures, ([shard]) => shard).values()].map((replicas) => Math.max(...replicas.map(([, figure]) => figure))));
}

/** The mean of a figure over the last few steps, which is steadier than the last one's. */
export function recent(history: Step[], figure: (step: Step) => number | undefined): number | undefined {
  const known = history.slice(-RECENT_STEPS).flatMap((step) => figure(step) ?? []);
  return known.length > 0 ? sum(known) / known.length : undefined;
}

export function memberName(overview: Overview, id: string): string {
  return overview.members.find((member) => member.id === id)?.name || id;
}

/** The leader of each shard. One that is known to be down no longer counts, even before the election. */
export function leadersOf(overview: Overview, keyspace: Keyspace): (Member | undefined)[] {
  return keyspace.leaders.map((id) => overview.members.find((member) => member.id === id && member.state !== "down"));
}

export function leads(overview: Overview, member: Member, { keyspace, shard }: { keyspace: string; shard: number }): boolean {
  return overview.keyspaces.find(({ name }) => name === keyspace)?.leaders[shard] === member.id;
}

/** The worst that can be said in a few words. */
export function health(overview: Overview): { tone: Tone; text: string } {
  const leaderless = overview.keyspaces.filter((keyspace) => leadersOf(overview, keyspace).includes(undefined));
  const missing = overview.members.filter((member) => member.state !== "up");
  if (leaderless.length > 0) {
    const isAll = leaderless.length === overview.keyspaces.length;
    return { tone: "bad", text: isAll ? "No leader" : `${plural(leaderless.length, "keyspace")} without a leader` };
  }
  if (missing.length > 0) {
    const isDown = missing.every((member) => member.state === "down");
    return { tone: "warning", text: `${plural(missing.length, "member")} ${isDown ? "down" : "not responding"}` };
  }
  if (overview.members.some((member) => member.figures?.conditions.some(({ severity }) => severity === "critical"))) {
    return { tone: "bad", text: "Degraded" };
  }
  return { tone: "good", text: "All members up" };
}
