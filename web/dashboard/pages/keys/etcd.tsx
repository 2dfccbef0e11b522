import { Facts } from "../../components/basics";
import { Loaded } from "../../components/states";
import { withQuery } from "../../lib/api";
import { bytes, integer } from "../../lib/format";
import { althing, keyspaceFlag } from "../../lib/location";
import { usePoll } from "../../lib/poll";
import { Editor } from "./editor";
import { type Changeable, taggedVersion, valuePath } from "./tagged";
import { type Excerpt, KeyList, type Listing, pathRow, type Position, REFRESH_MS, ValueText } from "./view";

interface Value extends Changeable {
  value: Excerpt;
  create_revision: number;
  mod_revision: number;
  version: number;
  lease: string | null;
}

export function EtcdKeys({ position }: { position: Position }) {
  const { keyspace, prefix, cursor } = position;
  const listing = usePoll<Listing>(withQuery("dashboard/keys", { keyspace, prefix, cursor }), REFRESH_MS);
  const row = ({ key, kind }: Listing["entries"][number]) => pathRow(position, key, kind === "folder");
  const command = althing(`${keyspaceFlag(keyspace)}put greeting hello`);
  return <Loaded polled={listing}>{({ entries, next }) => <KeyList position={position} rows={entries.map(row)} next={next} command={command} />}</Loaded>;
}

export function EtcdValue({ position }: { position: Position }) {
  const versionOf = (found: Value) => ({
    ...taggedVersion(position, found),
    value: found.value,
    editEffect: found.lease === null ? "" : "The key keeps its lease.",
    deleteEffect: found.lease !== null && "It has a lease, so a client may hold it as a lock.",
  });
  return (
    <Editor position={position} path={valuePath(position)} versionOf={versionOf}>
      {({ value, create_revision, mod_revision, version, lease }) => (
        <>
          <Facts
            facts={[
              ["Size", bytes(value.size_bytes)],
              ["Version", integer(version)],
              ["Created at revision", integer(create_revision)],
              ["Modified at revision", integer(mod_revision)],
              ["Lease", lease && <span class="mono">{lease}</span>],
            ]}
          />
          <ValueText value={value} />
        </>
      )}
    </Editor>
  );
}
