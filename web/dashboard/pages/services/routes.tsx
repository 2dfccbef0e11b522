import type { ComponentChildren } from "preact";
import { Badge, Card, type Column, Sparkline, Table } from "../../components/basics";
import { Empty, Loaded, Unanswered } from "../../components/states";
import { memberName, type Overview } from "../../lib/cluster";
import { duration, integer, NONE, percent, rate } from "../../lib/format";
import { quantile } from "../../lib/histogram";
import { althing, link } from "../../lib/location";
import { usePoll } from "../../lib/poll";
import { errorShare, type Gateways, type Traffic } from "./traffic";

const INTERVAL_MS = 3000;
const ROUTES_SHOWN_MAX = 200;

/** The share of failed requests from which the figure is marked. */
const ERRORS_MARKED = 0.01;

interface Route {
  name: string;
  service?: string;
  redirect?: string;
  /** Fixed addresses, instead of a service. */
  backends?: string | string[];
  /** The directory of a route that serves files. */
  root?: string;
  /** Each is `service=weight`. */
  split?: string | string[];
  host?: string | string[];
  path?: string;
  policy?: string;
}

interface RoutesProps {
  matches: (...names: string[]) => boolean;
  overview: Overview;
  traffic: Gateways;
}

export function Routes({ matches, overview, traffic }: RoutesProps) {
  const stored = usePoll<{ routes: Route[] }>("routes", INTERVAL_MS);
  // Reading the routes needs a quorum. Without one, the gateways still name those that they serve.
  const polled = stored.data || traffic.names.length === 0 ? stored : { ...stored, data: { routes: traffic.names.map((name): Route => ({ name })) } };
  const matching = polled.data?.routes.filter((route) => matches(route.name, ...[route.service ?? route.split ?? []].flat())) ?? [];
  const rows = matching.slice(0, ROUTES_SHOWN_MAX).map((route) => ({ ...route, ...traffic.of(route.name) }));
  const columns: Column<Route & Traffic>[] = [
    { title: "Route", cell: (route) => <Lines main={route.name} detail={stored.data ? [route.host ?? "*"].flat().join(", ") + (route.path ?? "/") : ""} /> },
    { title: "Service", cell: (route) => <Destination route={route} />, class: "optional" },
    { title: "Requests/s", cell: (route) => <Requests traffic={route} />, class: "number" },
    { title: "Errors", cell: (route) => <Errors traffic={route} />, class: "number" },
    { title: "Retries/s", cell: ({ recent }) => rate(recent?.retries), class: "number optional" },
    { title: "p99", cell: ({ recent }) => duration(quantile(recent?.latency, 0.99)), class: "number optional" },
    { title: "Backends", cell: (route) => <Backends traffic={route} />, class: "optional" },
    { title: "Breaker", cell: (route) => <BreakerBadge traffic={route} overview={overview} /> },
  ];
  return (
    <Card title="Routes" aside={traffic.hasGateway === false && "No member runs a gateway, so there are no figures"}>
      <Loaded polled={polled}>
        {({ routes }) =>
          routes.length === 0 ? (
            <Empty icon="services" title="No routes" command={althing("route add web --host web.test --service web")}>
              A route sends the gateway’s requests to the healthy instances of a service:
            </Empty>
          ) : (
            <>
              <Unanswered members={traffic.unanswered} />
              <Table label="Routes" columns={columns} rows={rows} rowKey={({ name }) => name} />
              {rows.length < routes.length && (
                <footer class="muted">
                  {integer(rows.length)} of {integer(routes.length)} are shown.
                </footer>
              )}
            </>
          )
        }
      </Loaded>
    </Card>
  );
}

function Destination({ route: { service, redirect, split, backends, root, policy = "p2c" } }: { route: Route }) {
  if (service) {
    return <Lines main={<a href={link("services", { service })}>{service}</a>} detail={policy} />;
  }
  const targets = [split ?? backends ?? []].flat();
  if (targets.length > 0) {
    return <Lines main={targets.join(", ")} detail={policy} />;
  }
  if (root) {
    return <Lines main={root} detail="files" />;
  }
  return redirect ? <Lines main={redirect} detail="redirect" /> : <>{NONE}</>;
}

function Lines({ main, detail }: { main: ComponentChildren; detail: string }) {
  return (
    <span class="stack">
      <b class="clip">{main}</b>
      <small class="muted clip">{detail}</small>
    </span>
  );
}

function Requests({ traffic }: { traffic: Traffic }) {
  return (
    <span class="gauge">
      <Sparkline values={traffic.requestHistory} />
      <span>{rate(traffic.recent?.requests)}</span>
    </span>
  );
}

function Errors({ traffic }: { traffic: Traffic }) {
  const share = errorShare(traffic);
  return <span class={share !== undefined && share >= ERRORS_MARKED ? "marked bad" : undefined}>{percent(share)}</span>;
}

/** A gateway counts a backend that waits for a trial as available. Here it stays ejected until it has passed, as on its service's page. */
function countBackends({ backends: { available = 0, ejected = 0, unhealthy = 0 }, ejected: listed }: Traffic["gateways"][number]) {
  const onTrial = Math.min(available, Math.max(0, listed.length - ejected));
  return { available: available - onTrial, ejected: ejected + onTrial, unhealthy };
}

/** As the gateway sees them that has the fewest. */
function Backends({ traffic }: { traffic: Traffic }) {
  const worst = traffic.gateways.map(countBackends).toSorted((a, b) => a.available - b.available)[0];
  if (!worst) {
    return <>{NONE}</>;
  }
  const { available, ejected, unhealthy } = worst;
  return (
    <span class={available === 0 ? "marked bad" : undefined}>
      {available} of {available + ejected + unhealthy}
      {ejected > 0 && <span class="marked warning">, {ejected} ejected</span>}
    </span>
  );
}

/** Each gateway has its own breaker: this is the worst, and where it is. */
function BreakerBadge({ traffic: { gateways }, overview }: { traffic: Traffic; overview: Overview }) {
  for (const [state, tone] of [["open", "bad"], ["half-open", "warning"]] as const) {
    const members = gateways.filter(({ breaker }) => breaker === state).map(({ member }) => memberName(overview, member));
    if (members.length > 0) {
      return (
        <Badge tone={tone} hasDot>
          {members.length < gateways.length ? `${state} on ${members.join(", ")}` : state}
        </Badge>
      );
    }
  }
  return gateways.length === 0 ? (
    <>{NONE}</>
  ) : (
    <Badge tone="good" hasDot>
      closed
    </Badge>
  );
}
