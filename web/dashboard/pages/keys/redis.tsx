import { type Column, Facts, Table } from "../../components/basics";
import { Loaded } from "../../components/states";
import { get, withQuery } from "../../lib/api";
import { age, bytes, integer, plural } from "../../lib/format";
import { useScan } from "../../lib/scan";
import { Editor } from "./editor";
import { isPattern } from "./pattern";
import { type Changeable, taggedVersion, valuePath } from "./tagged";
import { type Excerpt, flatRow, KeyList, type Listing, type Position, ValueText } from "./view";

interface Item {
  label: Excerpt | null;
  value: Excerpt;
}

interface Group {
  name: string;
  consumers: number | null;
  pending: number | null;
  lag: number | null;
  last_delivered_id: string;
}

interface Value extends Changeable {
  kind: string;
  len: number;
  ttl_ms: number | null;
  value: Excerpt | null;
  items: Item[];
  memory_bytes?: number;
  groups?: Group[];
}

const known = (count: number | null) => (count === null ? "unknown" : integer(count));

const GROUP_COLUMNS: Column<Group>[] = [
  { title: "Consumer group", cell: ({ name }) => name, class: "mono wrap" },
  { title: "Consumers", cell: ({ consumers }) => known(consumers), class: "number optional" },
  { title: "Pending", cell: ({ pending }) => known(pending), class: "number" },
  { title: "Lag", cell: ({ lag }) => known(lag), class: "number" },
  { title: "Last delivered", cell: ({ last_delivered_id }) => last_delivered_id, class: "mono optional" },
];

/** For each type of collection, the titles of its items' labels and values. */
const TITLES: Record<string, [string | null, string]> = {
  hash: ["Field", "Value"],
  list: ["Index", "Element"],
  set: [null, "Member"],
  zset: ["Score", "Member"],
  stream: ["Entry", "Fields"],
};

export function RedisKeys({ position }: { position: Position }) {
  const { keyspace, db, prefix, cursor } = position;
  const path = (from?: string) => withQuery("dashboard/keys", { keyspace, db, [isPattern(prefix) ? "pattern" : "prefix"]: prefix, cursor: from });
  const listing = useScan(path(), cursor, (from, signal) => get<Listing>(path(from), signal));
  const command =
    keyspace === "memcached"
      ? String.raw`printf 'set greeting 0 0 5\r\nhello\r\nquit\r\n' | nc ${location.hostname} 11211`
      : `redis-cli -h ${location.hostname} -p 6379 -n ${Number(db) || 0} set greeting hello`;
  const rowsOf = (entries: Listing["entries"]) => entries.toSorted((a, b) => (a.key < b.key ? -1 : 1)).map((entry) => flatRow(position, entry));
  return <Loaded polled={listing}>{({ entries, ...paging }) => <KeyList position={position} rows={rowsOf(entries)} {...paging} isScan command={command} />}</Loaded>;
}

export function RedisValue({ position }: { position: Position }) {
  const versionOf = (found: Value) => ({
    ...taggedVersion(position, found),
    value: found.value,
    editEffect: found.ttl_ms === null ? "" : "The key keeps its expiry.",
    deleteEffect: !found.value && `The ${found.kind} has ${[plural(found.len, "item"), ...(found.groups?.length ? [plural(found.groups.length, "consumer group")] : [])].join(" and ")}.`,
  });
  return (
    <Editor position={position} path={valuePath(position)} versionOf={versionOf}>
      {(found) => (
        <>
          <Facts
            facts={[
              ["Type", found.kind],
              found.value ? ["Size", bytes(found.len)] : ["Length", integer(found.len)],
              ["Memory", found.memory_bytes && bytes(found.memory_bytes)],
              ["Expires", found.ttl_ms === null ? "never" : `in ${age(found.ttl_ms / 1000)}`],
            ]}
          />
          {found.groups && found.groups.length > 0 && <Table label="Consumer groups" columns={GROUP_COLUMNS} rows={found.groups} rowKey={({ name }) => name} />}
          {found.value ? <ValueText value={found.value} /> : <Items collection={found} />}
        </>
      )}
    </Editor>
  );
}

export function Items({ collection: { kind, len, items } }: { collection: Pick<Value, "kind" | "len" | "items"> }) {
  const [labelTitle, valueTitle] = TITLES[kind] ?? [null, "Value"];
  const show = (excerpt: Excerpt | null) => excerpt && excerpt.text + (excerpt.is_truncated ? "…" : "");
  const columns: Column<Item>[] = [{ title: valueTitle, cell: (item) => show(item.value), class: "mono wrap" }];
  if (labelTitle !== null) {
    columns.unshift({ title: labelTitle, cell: (item) => show(item.label), class: "mono wrap muted" });
  }
  return (
    <>
      <Table label="Items" columns={columns} rows={items} rowKey={(item) => String(items.indexOf(item))} />
      {items.length < len && (
        <footer class="muted">
          {integer(items.length)} of {integer(len)} are shown.
        </footer>
      )}
    </>
  );
}
