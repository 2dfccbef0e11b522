// The health of an eventual keyspace: each member's lag of repair, and the keys that have grown heavy.

import { Card, type Column, Table } from "../../components/basics";
import { Loaded, Unanswered } from "../../components/states";
import { memberName, type Overview, ringOf, type RingReplica } from "../../lib/cluster";
import { age, bytes, integer, NONE } from "../../lib/format";
import { usePoll } from "../../lib/poll";
import { type Bytes, spelled } from "./eventual";
import { linkTo, type Position } from "./view";

const INTERVAL_MS = 5000;
/** As in `althing doctor`. */
const REPAIR_LAG_SECONDS_MAX = 600;

interface HeavyKey {
  key: Bytes;
  siblings: number;
  size_bytes: number;
}

const marked = (text: string, isWrong: boolean) => <span class={isWrong ? "marked warning" : undefined}>{text}</span>;

const REPLICA_COLUMNS: Column<RingReplica & { member: string }>[] = [
  { title: "Member", cell: ({ member }) => member, class: "strong wrap" },
  { title: "Lag of repair", cell: ({ repair_lag_seconds: lag }) => marked(age(lag), lag > REPAIR_LAG_SECONDS_MAX), class: "number" },
  { title: "Many siblings", cell: ({ keys_with_many_siblings: count }) => marked(integer(count), count > 0), class: "number" },
  { title: "Large keys", cell: ({ large_keys: count }) => marked(integer(count), count > 0), class: "number" },
  { title: "Hints", cell: ({ hints }) => integer(hints), class: "number optional" },
  { title: "Size", cell: ({ size_bytes }) => bytes(size_bytes), class: "number optional" },
];

export function Ring({ position, overview }: { position: Position; overview: Overview }) {
  const polled = usePoll<{ local: { heavy_keys?: HeavyKey[] } }>(`eventual/${encodeURIComponent(position.keyspace)}`, INTERVAL_MS);
  const replicas = overview.members.flatMap(({ name, figures }) => {
    const ring = ringOf(figures, position.keyspace);
    return ring ? [{ ...ring, member: name }] : [];
  });
  const columns: Column<HeavyKey>[] = [
    { title: "Key", cell: ({ key }) => <a href={linkTo(position, { key: spelled(key) })}>{spelled(key)}</a>, class: "mono wrap" },
    { title: "Siblings", cell: ({ siblings }) => (siblings > 0 ? integer(siblings) : NONE), class: "number" },
    { title: "Size", cell: ({ size_bytes }) => bytes(size_bytes), class: "number" },
  ];
  return (
    <>
      <Unanswered members={overview.members.filter(({ figures }) => !figures).map(({ id }) => memberName(overview, id))} />
      <Card title="Replicas">
        <Table label="Replicas" columns={REPLICA_COLUMNS} rows={replicas} rowKey={({ member }) => member} />
      </Card>
      <Loaded polled={polled}>
        {({ local: { heavy_keys = [] } }) =>
          heavy_keys.length > 0 && (
            <Card title="Large keys and keys with many siblings" aside={`on ${memberName(overview, overview.served_by)}`}>
              <Table label="Heavy keys" columns={columns} rows={heavy_keys} rowKey={({ key }) => spelled(key)} />
            </Card>
          )
        }
      </Loaded>
    </>
  );
}
