// One row for each service of the registry, the unhealthy ones first.

import { Badge, Card, type Column, Table } from "../../components/basics";
import { Empty, Loaded } from "../../components/states";
import { integer, plural, sum } from "../../lib/format";
import { althing, link } from "../../lib/location";
import { type Polled, usePoll } from "../../lib/poll";
import type { Gateways } from "./traffic";

const INTERVAL_MS = 3000;
const SERVICES_SHOWN_MAX = 200;

/** The registry lists the members under this name, and the cluster page shows those. */
const MEMBERS_SERVICE = "consul";

export interface Service {
  name: string;
  passing: number;
  warning: number;
  critical: number;
  output: string | null;
}

const COLUMNS: Column<Service & { ejected: number }>[] = [
  { title: "Service", cell: ({ name }) => <a class="row-link" href={link("services", { service: name })}>{name}</a>, class: "strong wrap" },
  {
    title: "Instances",
    cell: (service) => (
      <Badge tone={isDown(service) ? "bad" : service.passing < size(service) || service.ejected > 0 ? "warning" : "good"} hasDot>
        {standing(service.passing, size(service), service.ejected)}
      </Badge>
    ),
  },
  { title: "Failing check", cell: ({ output }) => output, class: "muted wrap optional" },
];

export function useServices(): Polled<Service[]> {
  const { data, error } = usePoll<{ services: Service[] }>("dashboard/services", INTERVAL_MS);
  return { data: data?.services.filter(({ name }) => name !== MEMBERS_SERVICE), error };
}

export function isDown(service: Service): boolean {
  return service.critical === size(service);
}

/** The checks' verdict, and the gateways' if that differs. */
export function standing(passing: number, all: number, ejected: number): string {
  return `${integer(passing)} of ${integer(all)} passing${ejected > 0 ? `, ${integer(ejected)} ejected` : ""}`;
}

export function size({ passing, warning, critical }: Service): number {
  return passing + warning + critical;
}

export function ServiceList({ polled, matches, traffic }: { polled: Polled<Service[]>; matches: (name: string) => boolean; traffic: Gateways }) {
  const all = (polled.data ?? []).map((service) => ({ ...service, ejected: traffic.ejectedOf(service.name).size }));
  const share = (service: (typeof all)[number]) => (service.passing - service.ejected) / size(service);
  const rows = all.filter(({ name }) => matches(name)).sort((a, b) => share(a) - share(b)).slice(0, SERVICES_SHOWN_MAX);
  return (
    <Card title="Services" aside={all.length > 0 && `${plural(sum(all.map(size)), "instance")} of ${plural(all.length, "service")}`}>
      <Loaded polled={polled}>
        {() =>
          all.length === 0 ? (
            <Empty icon="services" title="No services" command={althing("service register web --port 9000")}>
              Register an instance here, or through any Consul client:
            </Empty>
          ) : (
            <Table label="Services" columns={COLUMNS} rows={rows} rowKey={({ name }) => name} />
          )
        }
      </Loaded>
      {rows.length < all.length && <footer class="muted">{integer(rows.length)} of {integer(all.length)} are shown.</footer>}
    </Card>
  );
}
