// Consul's KV store. Its reads are stale ones, which need no quorum.

import { Facts } from "../../components/basics";
import { Loaded } from "../../components/states";
import { ApiError, get, nullIfMissing, ROOT, send } from "../../lib/api";
import { bytes, integer } from "../../lib/format";
import { useScan } from "../../lib/scan";
import { Editor, type Version } from "./editor";
import { excerpt, fromBase64, spellText } from "./excerpt";
import { useWriteObstacle } from "./rights";
import { KeyList, pathRow, type Position, ValueText } from "./view";

const PAGE_LENGTH = 200;

interface Entry {
  Value: string | null;
  Flags: number;
  Session?: string;
  CreateIndex: number;
  ModifyIndex: number;
}

function pathOf(key: string, query = "stale"): string {
  return `${ROOT}v1/kv/${encodeURIComponent(key)}?${query}`;
}

/** Consul answers `false` if the index that `cas` names is not the key's. */
async function change(method: "PUT" | "DELETE", path: string, value?: Blob): Promise<void> {
  if (!(await send<boolean>(method, path, value))) {
    throw changed();
  }
}

/** Consul answers `true` to the deletion of a key that is gone, so the key is looked up first. */
async function remove(key: string, query: string): Promise<void> {
  if ((await get(pathOf(key, "consistent")).catch(nullIfMissing)) === null) {
    throw changed();
  }
  await change("DELETE", pathOf(key, query));
}

function changed(): ApiError {
  return new ApiError(409, "changed", "the key has changed since it was read");
}

export function ConsulKeys({ position }: { position: Position }) {
  const { prefix, cursor } = position;
  // Consul's API has no pages.
  const listing = useScan(prefix, cursor, async (from, signal) => {
    const keys = (await get<string[]>(`${pathOf(prefix)}&keys&separator=/`, signal).catch(nullIfMissing)) ?? [];
    const rest = keys.filter((key) => key >= from).sort();
    return { entries: rest.slice(0, PAGE_LENGTH), next: rest[PAGE_LENGTH] ?? null };
  });
  const row = (key: string) => pathRow(position, key, key.endsWith("/") && key !== prefix);
  const command = `curl -X PUT ${location.origin}/v1/kv/greeting -d hello`;
  return <Loaded polled={listing}>{({ entries, next }) => <KeyList position={position} rows={entries.map(row)} next={next} command={command} />}</Loaded>;
}

export function ConsulValue({ position }: { position: Position }) {
  const denial = useWriteObstacle("system", spellText(position.key));
  const versionOf = ([{ Value, Flags, Session, ModifyIndex }]: [Entry]): Version => ({
    tag: String(ModifyIndex),
    value: excerpt(fromBase64(Value)),
    // A write must repeat the flags, and JSON has rounded these.
    editObstacle: denial || (!Number.isSafeInteger(Flags) && "An edit could not keep flags this large."),
    deleteObstacle: denial,
    editEffect: "The key keeps its flags.",
    deleteEffect: Boolean(Session) && "A session holds it as a lock.",
    save: (value) => change("PUT", pathOf(position.key, `cas=${ModifyIndex}&flags=${Flags}`), value),
    remove: (isForced) => remove(position.key, isForced ? "" : `cas=${ModifyIndex}`),
    create: { effect: "The key gets its old flags, and no session.", run: (value) => change("PUT", pathOf(position.key, `cas=0&flags=${Flags}`), value) },
  });
  return (
    <Editor position={position} path={pathOf(position.key)} versionOf={versionOf}>
      {([entry]) => {
        const value = excerpt(fromBase64(entry.Value));
        return (
          <>
            <Facts
              facts={[
                ["Size", bytes(value.size_bytes)],
                ["Flags", Number.isSafeInteger(entry.Flags) ? entry.Flags : `about ${entry.Flags}`],
                ["Created at index", integer(entry.CreateIndex)],
                ["Modified at index", integer(entry.ModifyIndex)],
                ["Locked by session", entry.Session || null],
              ]}
            />
            <ValueText value={value} />
          </>
        );
      }}
    </Editor>
  );
}
