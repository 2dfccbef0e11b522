import { Badge, Card, type Column, Table } from "../../components/basics";
import { Loaded } from "../../components/states";
import { withQuery } from "../../lib/api";
import { integer, NONE } from "../../lib/format";
import { usePoll } from "../../lib/poll";
import { standing } from "./summary";

const INTERVAL_MS = 3000;
const INSTANCES_SHOWN_MAX = 300;
const OUTPUT_CHARS_MAX = 300;

type Status = "passing" | "warning" | "critical";

interface Instance {
  service: string;
  id: string;
  node: string;
  address: string;
  port: number;
  tags: string[];
  zone: string | null;
  status: Status;
  checks: { id: string; status: Status; output: string }[];
}

const TONES = { passing: "good", warning: "warning", critical: "bad" } as const;

/** An instance, with the routes whose gateways have ejected it. */
type Row = Instance & { ejectedFrom?: string[] };

const COLUMNS: Column<Row>[] = [
  { title: "Instance", cell: ({ id }) => id, class: "wrap" },
  { title: "Address", cell: authority, class: "mono wrap" },
  { title: "Node", cell: ({ node }) => node, class: "optional wrap" },
  { title: "Zone", cell: ({ zone }) => zone || NONE, class: "optional wrap" },
  { title: "Tags", cell: ({ tags }) => tags.join(", ") || NONE, class: "optional wrap" },
  { title: "Health", cell: (instance) => <Health instance={instance} /> },
];

interface InstancesProps {
  service: string;
  matches: (...names: string[]) => boolean;
  /** Routes, by address. */
  ejected: Map<string, string[]>;
}

export function Instances({ service, matches, ejected }: InstancesProps) {
  return (
    <Loaded polled={usePoll<{ instances: Instance[] }>(withQuery("registry/instances", { service, stale: "true" }), INTERVAL_MS)}>
      {({ instances }) => {
        const all = instances.map((instance): Row => ({ ...instance, ejectedFrom: ejected.get(authority(instance)) }));
        const isWell = ({ status, ejectedFrom }: Row) => Number(status === "passing" && !ejectedFrom);
        const unhealthyFirst = all.toSorted((a, b) => isWell(a) - isWell(b));
        const rows = unhealthyFirst.filter(({ id, address, node, tags }) => matches(id, address, node, ...tags)).slice(0, INSTANCES_SHOWN_MAX);
        const passing = all.filter(({ status }) => status === "passing").length;
        return (
          <Card title={<span class="wrap">{service}</span>} aside={standing(passing, all.length, all.filter(({ ejectedFrom }) => ejectedFrom).length)}>
            <Table label={`Instances of ${service}`} columns={COLUMNS} rows={rows} rowKey={({ node, id }) => `${node}/${id}`} />
            {rows.length < instances.length && <footer class="muted">{integer(rows.length)} of {integer(instances.length)} are shown.</footer>}
          </Card>
        );
      }}
    </Loaded>
  );
}

function authority({ address, port }: Instance): string {
  return `${address.includes(":") ? `[${address}]` : address}:${port}`;
}

function Health({ instance: { status, checks, ejectedFrom } }: { instance: Row }) {
  // An instance has the status of its worst check.
  const worst = status === "passing" ? undefined : checks.find((check) => check.status === status);
  const isOnlyEjected = ejectedFrom !== undefined && status === "passing";
  return (
    <span class="stack">
      <span>
        <Badge tone={isOnlyEjected ? "warning" : TONES[status]} hasDot>
          {isOnlyEjected ? "ejected" : status}
        </Badge>
      </span>
      {worst && <small class="muted wrap">{shortened(worst.output) || `The check ${worst.id} has reported no output.`}</small>}
      {ejectedFrom && (
        <small class="muted wrap">
          {isOnlyEjected ? "Its checks pass, but its" : "Its"} requests failed, so the gateway avoids it for {ejectedFrom.join(", ")}.
        </small>
      )}
    </span>
  );
}

/** The output of an HTTP check can be a whole page. */
function shortened(output: string): string {
  return output.length > OUTPUT_CHARS_MAX ? `${output.slice(0, OUTPUT_CHARS_MAX)}…` : output;
}
