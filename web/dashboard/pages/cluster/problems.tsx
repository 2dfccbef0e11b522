// Everything that is wrong now: the doctor's findings, failing services and routes, and ongoing anomalies.

import { useState } from "preact/hooks";
import { Actions } from "../../components/actions";
import { Card, Prose } from "../../components/basics";
import { Icon } from "../../components/icons";
import type { Session } from "../../lib/api";
import { age, integer, percent, plural } from "../../lib/format";
import { link } from "../../lib/location";
import { type Polled, usePoll } from "../../lib/poll";
import type { Work, WorkListing } from "../../lib/work";
import type { EventList, Incident } from "../anomalies/model";
import { isDown, size, useServices } from "../services/summary";
import { errorShare, useTraffic } from "../services/traffic";
import type { Diagnosis, Examination } from "./findings";

const INTERVAL_MS = 3000;
const SHOWN_MAX = 6;
const EFFECTS_SHOWN_MAX = 3;
/** A route with this share of errors is failing. */
const ROUTE_ERRORS_MIN = 0.25;

export interface Problem {
  about: string;
  text: string;
  effects?: string[];
  /** The routes that fail because of it. */
  routes?: string[];
  detail?: string | null;
  href?: string;
  /** Its buttons mend the problem. */
  work?: Work;
  tone: "bad" | "warning";
}

/** Outages come first. A route that fails because its service is down is an effect of that, and no entry of its own. */
export function useProblems(session: Session, doctor: Polled<Examination>): Problem[] {
  // A few critical instances are ordinary while a service is deployed.
  const ailing = (useServices().data ?? []).filter((service) => 2 * service.critical >= size(service));
  const traffic = useTraffic();
  const anomalies = usePoll<EventList>(session.may_monitor ? "anomalies" : null, INTERVAL_MS).data;
  const hasStuckLock = doctor.data?.problems.some(({ subject }) => subject?.kind === "lock");
  const holders = usePoll<WorkListing>(hasStuckLock ? "work?kind=lock" : null, INTERVAL_MS).data?.work ?? [];
  const problems: Problem[] = [];
  if (doctor.error) {
    problems.push({ about: "doctor", text: `the checks cannot run: ${doctor.error.message}`, tone: "warning" });
  }
  const services = new Map<string, Problem>();
  for (const service of ailing) {
    const { name, critical, output } = service;
    const entry = { about: "service", detail: output, href: link("services", { service: name }) };
    if (isDown(service)) {
      services.set(name, { ...entry, text: `${name} is down: 0 of ${plural(critical, "instance")} healthy`, tone: "bad" });
    } else {
      problems.push({ ...entry, text: `${name}: ${integer(critical)} of ${plural(size(service), "instance")} critical`, tone: "warning" });
    }
  }
  for (const diagnosis of doctor.data?.problems ?? []) {
    const { about, severity, cause, effects, routes, remedy, subject } = diagnosis;
    const service = subject?.kind === "service" ? services.get(subject.id) : undefined;
    const locks = subject?.kind === "lock" ? stuckLocks(holders, subject.id) : [];
    if (service) {
      service.effects = [cause, ...effects];
      service.routes = routes;
    } else if (locks.length > 0) {
      problems.push(...locks);
    } else {
      const detail = remedy && `What to do: ${remedy}`;
      const tone = severity === "critical" ? "bad" : "warning";
      const topic = about === "condition" && subject ? topicOf(subject.kind, routes) : about;
      problems.push({ about: topic, text: cause, effects, routes, detail, href: linkTo(diagnosis), tone });
    }
  }
  problems.push(...services.values());
  const routeEffects = new Map<Problem, string[]>();
  for (const name of traffic.names) {
    const share = errorShare(traffic.of(name)) ?? 0;
    if (share < ROUTE_ERRORS_MIN) {
      continue;
    }
    const text = `${name}: ${percent(share)} of requests fail`;
    const cause = problems.find(({ routes }) => routes?.includes(name));
    if (cause) {
      routeEffects.set(cause, [...(routeEffects.get(cause) ?? []), text]);
    } else {
      problems.push({ about: "route", text, routes: [name], href: link("services", { filter: name }), tone: "bad" });
    }
  }
  // Only the first effects are shown. A route's share covers all gateways, so it comes before the findings of single members.
  for (const [cause, texts] of routeEffects) {
    cause.effects = [...texts, ...(cause.effects ?? [])];
  }
  for (const incident of anomalies?.events ?? []) {
    if (incident.ended_ms !== null || anomalies?.silenced?.includes(incident.id)) {
      continue;
    }
    const cause = problems.find((problem) => explains(problem, incident));
    if (cause) {
      cause.effects = [...(cause.effects ?? []), incident.summary];
    } else {
      problems.push({ about: incident.kind, text: incident.summary, href: link("anomalies"), tone: "warning" });
    }
  }
  return problems.toSorted((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
}

/** A member reports the trouble of a route, but is not its subject. */
function topicOf(kind: string, routes: string[]): string {
  return kind === "member" && routes.length > 0 ? "route" : kind;
}

/** One entry for each stuck lock that the user may see, with its oldest holder. */
function stuckLocks(holders: Work[], keyspace: string): Problem[] {
  const stuck = holders.filter((work) => work.state === "stuck" && work.keyspace === keyspace);
  return stuck
    .filter((work) => work === stuck.find(({ id }) => id === work.id))
    .map((work) => {
      const since = work.age_ms === null ? "" : ` for ${age(work.age_ms / 1000)}`;
      const waiters = work.waiting ? `, with ${plural(work.waiting, "waiter")}` : "";
      return {
        about: "lock",
        text: `${work.id} is stuck: ${work.owner ?? "an unnamed client"} has held it${since}${waiters}`,
        detail: `In keyspace ${keyspace}. Restart the holder, or break the lock.`,
        href: link("work", { kind: "lock", prefix: work.id }),
        work,
        tone: "warning",
      };
    });
}

/** Whether an anomaly only repeats a problem: that a route fails, or that members do not answer. */
function explains({ about, text, routes, tone }: Problem, { cause, member, route }: Incident): boolean {
  if (cause === "route_errors") {
    return route !== null && routes !== undefined && routes.includes(route);
  }
  if (about !== "member" || !/ do(es)? not answer/.test(text) || !cause.startsWith("member_")) {
    return false;
  }
  return text.split(/,? /).includes(member ?? "") || (cause === "member_isolated" && tone === "bad");
}

function linkTo({ subject, routes }: Diagnosis): string | undefined {
  if (subject?.kind === "member" && routes.length === 1) {
    return link("services", { filter: routes[0] });
  }
  const id = subject?.id || null;
  switch (subject?.kind) {
    case "member":
      return link("cluster", { member: id });
    case "keyspace":
      return link("keys", { keyspace: id });
    case "service":
      return link("services", { service: id });
    case "protocol":
      return link("operations", { protocol: id, sort: "errors" });
    case "saga":
      return id === null ? link("work", { kind: "saga" }) : link("sagas", { gid: id });
    case "transaction":
      return link("transactions", { open: "true", id });
    case "lock":
      return link("work", { kind: "lock" });
    case "delivery":
      return link("subscriptions");
    case "fork":
      return link("work");
    default:
      return undefined;
  }
}

/** Until the list is expanded, a long one shows the first of each topic, so that one topic cannot hide another. */
export function Problems({ problems }: { problems: Problem[] }) {
  const [isExpanded, setExpanded] = useState(false);
  const firsts = problems.filter((problem) => problem === problems.find(({ about }) => about === problem.about));
  const chosen = [...new Set([...firsts, ...problems])].slice(0, Math.max(SHOWN_MAX, firsts.length));
  const shown = isExpanded ? problems : problems.filter((problem) => chosen.includes(problem));
  if (problems.length === 0) {
    return null;
  }
  const more = <button class="text-button" onClick={() => setExpanded(true)}>Show all {integer(problems.length)}</button>;
  return (
    <Card title="Needs attention" aside={shown.length < problems.length && more}>
      <ul class="findings" aria-label="Problems">
        {shown.map(({ about, text, effects = [], detail, href, work, tone }, index) => (
          <li key={index} class={tone}>
            <Icon name="warning" />
            <b>{about}</b>
            <div>
              {href ? <a href={href}>{text}</a> : text}
              {effects.slice(0, EFFECTS_SHOWN_MAX).map((effect, position) => (
                <p key={position}>↳ {effect}</p>
              ))}
              {effects.length > EFFECTS_SHOWN_MAX && (
                <details>
                  <summary class="muted">{plural(effects.length - EFFECTS_SHOWN_MAX, "more effect")}</summary>
                  {effects.slice(EFFECTS_SHOWN_MAX).map((effect, position) => (
                    <p key={position}>↳ {effect}</p>
                  ))}
                </details>
              )}
              {detail && (
                <p class="muted">
                  <Prose text={detail} />
                </p>
              )}
              {work && <Actions work={work} />}
            </div>
          </li>
        ))}
      </ul>
    </Card>
  );
}
