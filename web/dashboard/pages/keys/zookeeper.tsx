import { Facts } from "../../components/basics";
import { Loaded } from "../../components/states";
import { send, withQuery } from "../../lib/api";
import { bytes, integer, time } from "../../lib/format";
import { usePoll } from "../../lib/poll";
import { Editor, type Version } from "./editor";
import { excerpt, fromBase64, spellText } from "./excerpt";
import { useWriteObstacle } from "./rights";
import { folderOf, KeyList, linkTo, type Position, REFRESH_MS, type Row, ValueText } from "./view";

interface Node {
  lifetime: string;
  /** In base64. */
  data: string | null;
  stat: { mzxid: string; mtime_ms: number; version: number; ephemeral_owner: string | null; data_length: number; num_children: number };
  acl: { scheme: string; id: string; permissions: string }[];
  children: { name: string; num_children: number }[];
  more: boolean;
}

function nodePath(keyspace: string): string {
  return `zookeeper/${encodeURIComponent(keyspace)}/node`;
}

export function Znodes({ position }: { position: Position }) {
  const prefix = position.prefix.startsWith("/") ? position.prefix : `/${position.prefix}`;
  const folder = folderOf(prefix);
  const start = prefix.slice(folder.length);
  const pathTo = (parameters: { path: string; after?: string; limit?: number }) => withQuery(nodePath(position.keyspace), parameters);
  const parent = usePoll<Node>(pathTo({ path: folder.slice(0, -1) || "/", after: position.cursor || justBefore(start) }), REFRESH_MS);
  // A user may have the right to a node, and none to its parent.
  const exact = usePoll<Node>(parent.error?.status === 403 && start ? pathTo({ path: prefix, limit: 1 }) : null, REFRESH_MS).data;
  const polled = exact ? { data: { children: [{ name: start, num_children: exact.stat.num_children }], more: false } } : parent;
  const row = ({ name, num_children }: Node["children"][number]): Row => {
    const key = folder + name;
    const isFolder = num_children > 0;
    const href = linkTo(position, isFolder ? { prefix: `${key}/`, cursor: "", key } : { key });
    return { name, href, isFolder, isSelected: key === position.key, note: isFolder ? integer(num_children) : undefined };
  };
  return (
    <Loaded<Pick<Node, "children" | "more">> polled={polled}>
      {({ children, more }) => (
        <KeyList
          position={position}
          rows={children.filter(({ name }) => name.startsWith(start)).map(row)}
          next={more && children.at(-1)?.name.startsWith(start) ? (children.at(-1)?.name ?? null) : null}
          command={`zkCli.sh -server ${location.hostname}:2181 create /greeting hello`}
        />
      )}
    </Loaded>
  );
}

export function Znode({ position }: { position: Position }) {
  const path = (if_mzxid: string) => withQuery(nodePath(position.keyspace), { path: position.key, if_mzxid });
  const denial = useWriteObstacle(position.keyspace, spellText(position.key));
  const versionOf = ({ data, stat }: Node): Version => ({
    tag: stat.mzxid,
    value: excerpt(fromBase64(data)),
    editObstacle: denial,
    deleteObstacle: denial || (stat.num_children > 0 && "A node with children cannot be deleted."),
    editEffect: "Its watches fire.",
    deleteEffect: stat.ephemeral_owner !== null && "It is ephemeral, so a client may hold it as a lock.",
    save: async (value) => void (await send("PUT", path(stat.mzxid), value)),
    remove: async (isForced) => void (await send("DELETE", path(isForced ? "*" : stat.mzxid))),
  });
  return (
    <Editor position={position} path={withQuery(nodePath(position.keyspace), { path: position.key, limit: 1 })} versionOf={versionOf}>
      {({ lifetime, data, stat, acl }) => (
        <>
          <Facts
            facts={[
              ["Lifetime", lifetime],
              ["Size", bytes(stat.data_length)],
              ["Version", integer(stat.version)],
              ["Children", integer(stat.num_children)],
              ["Modified", `${time(stat.mtime_ms)}, zxid ${stat.mzxid}`],
              ["Session", stat.ephemeral_owner],
              ["ACL", acl.map(({ scheme, id, permissions }) => `${scheme}:${id}:${permissions}`).join(", ")],
            ]}
          />
          <ValueText value={excerpt(fromBase64(data))} />
        </>
      )}
    </Editor>
  );
}

/** A name that sorts directly before all that begin with `start`. */
function justBefore(start: string): string {
  const characters = [...start];
  const last = characters.pop()?.codePointAt(0);
  return last ? characters.join("") + String.fromCodePoint(last - 1, 0xffff) : "";
}
