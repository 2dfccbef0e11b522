import { useState } from "preact/hooks";
import { Badge, Card, type Column, Meter, Sparkline, Table } from "../../components/basics";
import { type Keyspace, leadersOf, type Overview, recent, replicasOf, ringOf, type Step, sumOfShards } from "../../lib/cluster";
import { bytes, integer, NONE, rate } from "../../lib/format";
import { link } from "../../lib/location";

/** As in `althing doctor`. */
const QUOTA_USED_MAX = 0.8;

/** More keyspaces than this are shown on request. */
const ROWS_MAX = 50;

export function Keyspaces({ overview, history }: { overview: Overview; history: Step[] }) {
  const [isExpanded, setExpanded] = useState(false);
  const rows = isExpanded ? overview.keyspaces : overview.keyspaces.slice(0, ROWS_MAX);
  const more = <button class="text-button" onClick={() => setExpanded(true)}>Show all {integer(overview.keyspaces.length)}</button>;
  const columns: Column<Keyspace>[] = [
    { title: "Name", cell: ({ name }) => (name === "system" ? name : <a href={link("keys", { keyspace: name })}>{name}</a>), class: "strong" },
    { title: "Model", cell: ({ model }) => model, class: "optional" },
    { title: "Consensus", cell: ({ consensus }) => consensus, class: "optional" },
    { title: "Shards", cell: ({ leaders }) => leaders.length || NONE, class: "number optional" },
    { title: "Leader", cell: (keyspace) => <Leaders overview={overview} keyspace={keyspace} /> },
    { title: "Commits/s", cell: ({ name }) => <Commits history={history} keyspace={name} />, class: "number" },
    { title: "Size", cell: ({ name }) => <Size overview={overview} keyspace={name} />, class: "number" },
  ];
  return (
    <Card title="Keyspaces" aside={rows.length < overview.keyspaces.length ? more : undefined}>
      <Table label="Keyspaces" columns={columns} rows={rows} rowKey={({ name }) => name} />
    </Card>
  );
}

function Leaders({ overview, keyspace }: { overview: Overview; keyspace: Keyspace }) {
  const leaders = leadersOf(overview, keyspace);
  if (leaders.length === 0) {
    return <span class="muted">leaderless</span>;
  }
  if (leaders.includes(undefined)) {
    return <Badge tone="bad">No leader</Badge>;
  }
  return <>{[...new Set(leaders.map((leader) => leader?.name))].join(", ")}</>;
}

function Commits({ history, keyspace }: { history: Step[]; keyspace: string }) {
  return (
    <span class="gauge">
      <Sparkline values={history.slice(-60).map((step) => step.commits.get(keyspace) ?? 0)} />
      <span>{rate(recent(history, (step) => step.commits.get(keyspace)))}</span>
    </span>
  );
}

/** Each shard at the member where it is largest. An eventual keyspace has no shards: it counts as the most that a member holds. */
function Size({ overview, keyspace }: { overview: Overview; keyspace: string }) {
  const copies = overview.members.flatMap((member) => replicasOf(member.figures, keyspace));
  const size = Math.max(sumOfShards(copies.map((copy) => [copy.shard, copy.size_bytes])), ...overview.members.map(({ figures }) => ringOf(figures, keyspace)?.size_bytes ?? 0));
  const quota = sumOfShards(copies.map((copy) => [copy.shard, copy.quota_bytes]));
  return (
    <span class="gauge" title={quota > 0 ? `The quota is ${bytes(quota)}` : undefined}>
      {quota > 0 && <Meter share={size / quota} tone={size / quota > QUOTA_USED_MAX ? "bad" : "accent"} />}
      <span>{size > 0 || quota > 0 ? bytes(size) : NONE}</span>
    </span>
  );
}
