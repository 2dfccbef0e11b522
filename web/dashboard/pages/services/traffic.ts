// The routes' traffic, added up over the gateways of all members.

import { sum } from "../../lib/format";
import { count, type Histogram, merge, since } from "../../lib/histogram";
import { usePoll, useSteps } from "../../lib/poll";

const INTERVAL_MS = 1000;
const HISTORY_LENGTH = 60;
/** Steps that the figures beside the sparkline cover. */
const RECENT_STEPS = 10;

export type Breaker = "closed" | "half-open" | "open";

export interface RouteFigures {
  name: string;
  latency: Histogram;
  errors: number;
  retries: number;
  breaker: Breaker;
  backends: Partial<Record<"available" | "ejected" | "unhealthy", number>>;
  /** Backends that the gateway avoids for their errors, whatever their checks say. */
  ejected: { service: string; address: string }[];
}

interface Reading {
  gateways: { member: string; read_at: number; routes: RouteFigures[] }[];
  unanswered: string[];
}

/** What one route did between two readings, per second. */
interface Rates {
  requests: number;
  errors: number;
  retries: number;
  latency?: Histogram;
}

export interface Traffic {
  /** The route at each gateway. */
  gateways: (RouteFigures & { member: string })[];
  requestHistory: number[];
  /** Unknown until there are two readings. */
  recent?: Rates;
}

export interface Gateways {
  /** Unknown until the first reading, and while only a member that did not answer could have a gateway. */
  hasGateway?: boolean;
  names: string[];
  unanswered: string[];
  of: (route: string) => Traffic;
  /** The addresses of a service that some gateway has ejected, each with the routes that avoid it. */
  ejectedOf: (service: string) => Map<string, string[]>;
}

export function useTraffic(): Gateways {
  const { data } = usePoll<Reading>("dashboard/gateways", INTERVAL_MS);
  const history = useSteps(data, HISTORY_LENGTH, ratesBetween);
  const of = (name: string): Traffic => {
    const recent = history.slice(-RECENT_STEPS).flatMap((step) => step.get(name) ?? []);
    return {
      gateways: (data?.gateways ?? []).flatMap(({ member, routes }) => routes.filter((route) => route.name === name).map((route) => ({ ...route, member }))),
      requestHistory: history.map((step) => step.get(name)?.requests ?? 0),
      recent: recent.length > 0 ? combine(recent, recent.length) : undefined,
    };
  };
  const ejections = (data?.gateways ?? []).flatMap(({ routes }) => routes.flatMap(({ name, ejected }) => ejected.map((backend) => ({ ...backend, name }))));
  const ejectedOf = (service: string) => {
    const own = ejections.filter((ejection) => ejection.service.toLowerCase() === service.toLowerCase());
    return new Map([...Map.groupBy(own, ({ address }) => address)].map(([address, all]) => [address, [...new Set(all.map(({ name }) => name))]]));
  };
  const names = [...new Set(data?.gateways.flatMap(({ routes }) => routes.map(({ name }) => name)))];
  const unanswered = data?.unanswered ?? [];
  const isFound = data && data.gateways.length > 0;
  return { hasGateway: isFound || unanswered.length === 0 ? isFound : undefined, names, unanswered, of, ejectedOf };
}

/** Unknown without recent requests. */
export function errorShare({ recent }: Traffic): number | undefined {
  return recent?.requests ? Math.min(1, recent.errors / recent.requests) : undefined;
}

function ratesBetween(before: Reading, after: Reading): Map<string, Rates> {
  const rates = new Map<string, Rates>();
  for (const now of after.gateways) {
    const then = before.gateways.find(({ member }) => member === now.member);
    if (!then || now.read_at <= then.read_at) {
      continue;
    }
    const perSecond = (increase: number) => Math.max(0, increase) / (now.read_at - then.read_at);
    for (const route of now.routes) {
      const earlier = then.routes.find(({ name }) => name === route.name) ?? route;
      const latency = since(earlier.latency, route.latency);
      const own = { latency, requests: perSecond(count(latency)), errors: perSecond(route.errors - earlier.errors), retries: perSecond(route.retries - earlier.retries) };
      const others = rates.get(route.name);
      rates.set(route.name, others ? combine([own, others], 1) : own);
    }
  }
  return rates;
}

/** Adds rates up, and divides them by the number of steps that they cover. */
function combine(all: Rates[], steps: number): Rates {
  const mean = (name: "requests" | "errors" | "retries") => sum(all.map((rates) => rates[name])) / steps;
  return { requests: mean("requests"), errors: mean("errors"), retries: mean("retries"), latency: merge(all.map(({ latency }) => latency)) };
}
