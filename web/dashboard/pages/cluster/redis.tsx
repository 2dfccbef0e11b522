// What an operator first asks of each Redis keyspace that has a port: hit rate, evictions, clients, and memory against its limit.

import { Card, Meter, Tile } from "../../components/basics";
import { Notice } from "../../components/states";
import { type Overview, recent, type RedisPort, replicasOf, type Step, sumOfShards } from "../../lib/cluster";
import { bytes, integer, percent, rate, sum } from "../../lib/format";
import { link } from "../../lib/location";

export function RedisKeyspaces({ overview, history }: { overview: Overview; history: Step[] }) {
  const byKeyspace = Map.groupBy(overview.members.flatMap(({ figures }) => figures?.redis ?? []), ({ keyspace }) => keyspace);
  return <>{[...byKeyspace].map(([keyspace, ports]) => <RedisKeyspace key={keyspace} keyspace={keyspace} ports={ports} overview={overview} history={history} />)}</>;
}

function RedisKeyspace({ keyspace, ports, overview, history }: { keyspace: string; ports: RedisPort[]; overview: Overview; history: Step[] }) {
  const total = (field: "clients" | "hits" | "misses") => sum(ports.map((port) => port[field]));
  const now = (field: "hits" | "misses") => recent(history, (step) => step.lookups.get(keyspace)?.[field]) ?? 0;
  const [lately, overall] = [hitRate(now("hits"), now("misses")), hitRate(total("hits"), total("misses"))];
  const used = sumOfShards(overview.members.flatMap(({ figures }) => replicasOf(figures, keyspace)).map((replica) => [replica.shard, replica.size_bytes]));
  const { maxmemory_bytes: maxmemory = 0, quota_bytes: quota = 0 } = ports[0] ?? {};
  const isAboveQuota = quota > 0 && maxmemory > quota;
  const [limit, limitName] = maxmemory > 0 && !isAboveQuota ? [maxmemory, "maxmemory"] : [quota, "quota"];
  const unknown = [...Map.groupBy(ports.flatMap((port) => port.unknown_commands), ([name]) => name)];
  return (
    <Card title={`Redis keyspace ${keyspace}`} aside={<a href={link("keys", { keyspace })}>Keys</a>}>
      <dl class="tiles" aria-label={`Redis keyspace ${keyspace}`}>
        <Tile name="Hit rate" note={hitRateNote(lately, overall)}>
          {percent(lately ?? overall)}
        </Tile>
        <Tile name="Evictions" note={`per second, ${integer(sumOfShards(ports.flatMap((port) => port.evicted)))} in all`}>
          {rate(recent(history, (step) => step.evictions.get(keyspace)))}
        </Tile>
        <Tile name="Clients" note="on all members">
          {integer(total("clients"))}
        </Tile>
        <Tile name="Memory" note={limit > 0 ? `of ${bytes(limit)}, its ${limitName}` : "without a limit"}>
          <span class="gauge">
            <span>{bytes(used)}</span>
            {limit > 0 && <Meter share={used / limit} />}
          </span>
        </Tile>
      </dl>
      {isAboveQuota && <Notice tone="warning">Its maxmemory of {bytes(maxmemory)} is above its quota, so the quota applies.</Notice>}
      {unknown.length > 0 && (
        <Notice tone="neutral">
          Unknown commands since the start: {unknown.map(([name, counts]) => `${name} (${integer(sum(counts.map(([, count]) => count)))})`).join(", ")}.
        </Notice>
      )}
    </Card>
  );
}

function hitRate(hits: number, misses: number): number | undefined {
  return hits + misses > 0 ? hits / (hits + misses) : undefined;
}

function hitRateNote(lately?: number, overall?: number): string {
  if (overall === undefined) {
    return "no lookups yet";
  }
  // Not "since the start", because `CONFIG RESETSTAT` resets the counts.
  return lately === undefined ? "of all counted lookups" : `${percent(overall)} of all counted lookups`;
}
