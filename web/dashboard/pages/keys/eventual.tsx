import { Facts } from "../../components/basics";
import { Loaded, Notice } from "../../components/states";
import { get, send, withQuery } from "../../lib/api";
import { age } from "../../lib/format";
import { type Page, useScan } from "../../lib/scan";
import { Editor, type Version } from "./editor";
import { excerpt, fromBase64, spell, spellText } from "./excerpt";
import { isPattern, literalStart, matcher } from "./pattern";
import { Items } from "./redis";
import { useWriteObstacle } from "./rights";
import { flatRow, KeyList, type Position, ValueText } from "./view";

const ITEMS_SHOWN_MAX = 100;

export type Bytes = string | { base64: string };

interface Entry {
  key: Bytes;
  type: string;
  values?: Bytes[];
  members?: Bytes[];
  fields?: [Bytes, Bytes][];
  /** A write that passes it replaces exactly what was read. */
  context?: string;
  ttl_ms?: number;
}

/** The answer to a change. */
interface Written {
  /** Whether it has created the key, or deleted the last of its values. */
  changed: boolean;
  entry?: Entry | null;
}

function decode(value: Bytes): Uint8Array {
  return typeof value === "string" ? new TextEncoder().encode(value) : fromBase64(value.base64);
}

/** Spells a key as the server spells etcd's, with `\\` and `\xNN`. */
export function spelled(key: Bytes): string {
  return typeof key === "string" ? spellText(key) : Array.from(decode(key), spell).join("");
}

/** Percent-encodes the bytes of a spelled key. */
function encoded(key: string): string {
  return encodeURIComponent(key).replace(/%5C(?:%5C|x([0-9a-fA-F]{2}))/g, (_, hex?: string) => `%${hex ?? "5C"}`);
}

function keysPath(keyspace: string): string {
  return `eventual/${encodeURIComponent(keyspace)}/keys`;
}

export function EventualKeys({ position }: { position: Position }) {
  const { keyspace, prefix, cursor } = position;
  const path = `${keysPath(keyspace)}?prefix=${encoded(literalStart(prefix))}`;
  const matches = matcher(prefix);
  const listing = useScan(`${keyspace} ${prefix}`, cursor, async (from, signal) => {
    // The scan is in the order of the ring, so a key named like the prefix is looked up first. If that fails, the scan still finds it.
    const exact = prefix && !from ? await get<Entry>(`${keysPath(keyspace)}/${encoded(prefix)}`, signal).catch(() => null) : null;
    const { entries, next } = await get<Page<Entry>>(from ? `${path}&cursor=${encodeURIComponent(from)}` : path, signal);
    const found = [...(exact?.key ? [exact] : []), ...entries].map(({ key, type }) => [spelled(key), type] as const);
    return { entries: found.filter(([key]) => !isPattern(prefix) || matches(key)), next };
  });
  const command = `curl -X PUT ${location.origin}/althing/v1/${keysPath(keyspace)}/greeting -d hello`;
  return (
    <Loaded polled={listing}>
      {({ entries, ...paging }) => {
        const rows = [...new Map(entries)].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, kind]) => flatRow(position, { key, kind }));
        return <KeyList position={position} rows={rows} {...paging} isScan command={command} />;
      }}
    </Loaded>
  );
}

export function EventualValue({ position }: { position: Position }) {
  const path = `${keysPath(position.keyspace)}/${encoded(position.key)}`;
  const show = (value: Bytes) => excerpt(decode(value));
  const denial = useWriteObstacle(position.keyspace, position.key);
  const versionOf = ({ values = [], context = "", ttl_ms }: Entry): Version => {
    const latest = values.at(-1);
    // A write without an expiry would remove the key's.
    const expiresAt = ttl_ms === undefined ? undefined : performance.now() + ttl_ms;
    const remaining = () => expiresAt && Math.max(1, Math.round(expiresAt - performance.now()));
    return {
      tag: context,
      value: latest === undefined ? null : show(latest),
      editObstacle: denial,
      deleteObstacle: denial,
      editEffect: `${values.length > 1 ? `It replaces all ${values.length} siblings. ` : ""}A value that another client has written meanwhile stays as a sibling.`,
      deleteEffect: "What another client has written meanwhile stays.",
      save: async (value) => afterSaving(await send("PUT", withQuery(path, { context, ttl_ms: remaining() }), value)),
      remove: async () => afterDeleting(await send("DELETE", withQuery(path, { context }))),
      create: { effect: "The key gets no expiry.", run: async (value) => afterSaving(await send("PUT", withQuery(path, { context }), value)) },
    };
  };
  return (
    <Editor position={position} path={path} versionOf={versionOf}>
      {({ type, values = [], members = [], fields = [], ttl_ms }) => {
        const pairs = [...members.map((member) => [null, member] as const), ...fields];
        const items = pairs.slice(0, ITEMS_SHOWN_MAX).map(([label, value]) => ({ label: label === null ? null : show(label), value: show(value) }));
        return (
          <>
            <Facts
              facts={[
                ["Type", type],
                ["Expires", ttl_ms === undefined ? "never" : `in ${age(ttl_ms / 1000)}`],
              ]}
            />
            {values.length > 1 && <Notice tone="warning">{values.length} siblings from concurrent writes, oldest first.</Notice>}
            {values.map((value, index) => (
              <ValueText key={index} value={show(value)} />
            ))}
            {pairs.length > 0 && <Items collection={{ kind: type, len: pairs.length, items }} />}
          </>
        );
      }}
    </Editor>
  );
}

function afterSaving({ entry }: Written): string | undefined {
  return (entry?.values?.length ?? 0) > 1 ? "The value is saved, beside a sibling that another client has written." : undefined;
}

function afterDeleting({ changed, entry }: Written): string | undefined {
  const { values = [], members = [], fields = [] } = entry ?? {};
  if (values.length + members.length + fields.length > 0) {
    return "A newer value stays: only what you saw is deleted.";
  }
  return changed ? undefined : "The key was gone already.";
}
