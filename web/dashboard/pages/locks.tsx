import { Actions } from "../components/actions";
import { Badge, Card } from "../components/basics";
import { Search, Select } from "../components/controls";
import { Empty, Loaded, Notice } from "../components/states";
import { StateBadge, Unread, WorkList } from "../components/work";
import { withQuery } from "../lib/api";
import { age, integer } from "../lib/format";
import { althing, keyspaceFlag, link, navigate } from "../lib/location";
import { usePoll } from "../lib/poll";
import { useWork, type Work } from "../lib/work";
import type { PageProps } from "./props";

const INTERVAL_MS = 1000;
const LOCKS_SHOWN_MAX = 100;
const ENTRIES_SHOWN_MAX = 12;

interface Entry {
  state: "held" | "waiting" | "expired";
  kind: string;
  permits?: number;
  fence: number;
  key: string;
  lease: string;
  count: number;
  label?: string;
  user?: string;
  since_ms?: number;
}

interface Lock {
  name: string;
  holders: Entry[];
  waiters: Entry[];
}

const KINDS: Record<string, string> = { consensus: "exclusive", read: "read-write", write: "read-write" };

export function LocksPage({ parameters, overview }: PageProps) {
  const keyspace = parameters.get("keyspace") ?? "default";
  const prefix = parameters.get("prefix") ?? "";
  const listing = usePoll<{ locks: Lock[]; more: boolean }>(withQuery("locks", { keyspace, prefix }), INTERVAL_MS);
  const open = useWork({ kind: "lock", prefix });
  const holders = open.data?.work ?? [];
  const elsewhere = holders.filter((work) => work.keyspace !== keyspace);
  const keyspaces = overview.keyspaces.filter(({ name, model }) => model === "etcd" && name !== "system").map(({ name }) => name);
  return (
    <>
      <div class="toolbar">
        <Select label="Keyspace" value={keyspace} options={keyspaces} onSelect={(name) => navigate(link("locks", { keyspace: name }))} />
        <Search label="Lock name prefix" value={prefix} onSearch={(text) => navigate(link("locks", { keyspace, prefix: text }))} />
      </div>
      <Loaded polled={listing}>
        {({ locks, more }) => (
          <>
            {locks.length + holders.length === 0 && open.data?.unread.length === 0 && (
              <Empty icon="locks" title={prefix ? "No lock has this prefix" : "No lock is held"} command={althing(`${keyspaceFlag(keyspace)}lock deploy -- sleep 60`)}>
                Run this in two terminals to see a holder and its queue:
              </Empty>
            )}
            {locks.slice(0, LOCKS_SHOWN_MAX).map((lock) => (
              <LockCard key={lock.name} lock={lock} open={holders.filter((work) => work.keyspace === keyspace && work.id === lock.name)} />
            ))}
            {(more || open.data?.more || locks.length > LOCKS_SHOWN_MAX) && <Notice tone="neutral">There are more locks. Narrow them down by a prefix.</Notice>}
          </>
        )}
      </Loaded>
      <Loaded polled={open}>
        {(listing) => (
          <>
            {elsewhere.length > 0 && (
              <Card title="In Consul, ZooKeeper and other keyspaces">
                <WorkList label="Other locks" work={elsewhere} />
              </Card>
            )}
            <Unread listing={listing} />
          </>
        )}
      </Loaded>
    </>
  );
}

function LockCard({ lock: { name, holders, waiters }, open }: { lock: Lock; open: Work[] }) {
  const first = holders[0] ?? waiters[0];
  const held = first?.permits ? `${holders.length} of ${first.permits} permits taken` : `${integer(holders.length)} holding`;
  const title = (
    <>
      <span class="mono wrap">{name}</span> {first && <Badge>{KINDS[first.kind] ?? first.kind}</Badge>}
      {open.some(({ state }) => state === "stuck") && <StateBadge state="stuck" />}
    </>
  );
  return (
    <Card title={title} aside={`${held}, ${integer(waiters.length)} waiting`}>
      <ol class="queue" aria-label={`Queue of ${name}`}>
        {holders.slice(0, ENTRIES_SHOWN_MAX).map((entry) => (
          <QueueEntry key={entry.key} entry={entry} standing="Holds" work={open.find((work) => work.name.endsWith(`@${entry.fence}`))} />
        ))}
        <Remainder entries={holders} noun="holding" />
        {waiters.slice(0, ENTRIES_SHOWN_MAX).map((entry, index) => (
          <QueueEntry key={entry.key} entry={entry} standing={index === 0 ? "Next" : `Place ${index + 1}`} />
        ))}
        <Remainder entries={waiters} noun="waiting" />
      </ol>
    </Card>
  );
}

function QueueEntry({ entry, standing, work }: { entry: Entry; standing: string; work?: Work }) {
  const details = [`fence ${entry.fence}`, entry.user, entry.since_ms && age((Date.now() - entry.since_ms) / 1000)];
  const mode = entry.kind === "read" || entry.kind === "write" ? ` · ${entry.kind}` : "";
  return (
    <li class={entry.state}>
      <span class="standing">
        {entry.state === "expired" ? "Lock-delay" : standing}
        {mode}
        {entry.count > 1 && ` · ${entry.count} times`}
      </span>
      <b class="wrap" title={`Lease ${entry.lease}`}>
        {entry.label ?? work?.owner ?? <span class="mono">{entry.lease}</span>}
      </b>
      <span class="muted wrap">{details.filter(Boolean).join(" · ")}</span>
      {work && <Actions work={work} />}
    </li>
  );
}

function Remainder({ entries, noun }: { entries: Entry[]; noun: string }) {
  const hidden = entries.length - ENTRIES_SHOWN_MAX;
  return hidden > 0 ? <li class="remainder muted">{`${integer(hidden)} more ${noun}`}</li> : null;
}
