// A map of the replicas: a row for each shard, and a column for each member, grouped by zone.

import { useState } from "preact/hooks";
import { Badge, Card, type Tone } from "../components/basics";
import { Loaded, Notice } from "../components/states";
import { leads, type Member, type Overview, type Replica } from "../lib/cluster";
import { bytes, integer, plural } from "../lib/format";
import { link } from "../lib/location";
import { usePoll } from "../lib/poll";
import type { PageProps } from "./props";

const INTERVAL_MS = 3000;

/** More shards than this are shown on request. */
const ROWS_MAX = 100;

interface Named {
  id: string;
  name: string;
}

interface Shard {
  keyspace: string;
  shard: number;
}

interface Placement {
  shards: (Shard & { hosts: Named[] })[];
  moves: (Shard & { what: string; from: Named | null; to: Named | null; reason: string })[];
  loads: (Shard & { size_bytes: number; requests_per_second: number })[];
  automation: { state: string; held_off_by: string | null };
  zones: { zone: string; loss_stops: string[] }[];
}

export function ShardsPage({ overview }: PageProps) {
  return (
    <Loaded polled={usePoll<Placement>("placement?local=true", INTERVAL_MS)}>
      {(placement) => (
        <>
          {placement.zones.map(
            ({ zone, loss_stops }) => loss_stops.length > 0 && <Notice key={zone} tone="warning">Losing the zone {zone} would stop {loss_stops.join(", ")}.</Notice>,
          )}
          <AutomationNotice placement={placement} />
          <ShardMap overview={overview} placement={placement} />
          {placement.moves.length > 0 && (
            <Card title="Planned moves">
              <ul class="blank">
                {placement.moves.map(({ keyspace, shard, what, from, to, reason }, index) => (
                  <li key={index}>
                    {keyspace}/{shard}: {what} {from && `from ${from.name}`} {to && `to ${to.name}`} <span class="muted">({reason})</span>
                  </li>
                ))}
              </ul>
            </Card>
          )}
        </>
      )}
    </Loaded>
  );
}

function AutomationNotice({ placement: { automation, shards } }: { placement: Placement }) {
  if (automation.state === "paused") {
    return <Notice tone="warning">Automatic repair and balancing are paused.</Notice>;
  }
  return automation.held_off_by && shards.length > 0 ? <Notice tone="warning">No member is replaced, because {automation.held_off_by}.</Notice> : null;
}

function ShardMap({ overview, placement }: { overview: Overview; placement: Placement }) {
  const zones = [...new Set(overview.members.map(({ zone }) => zone))].sort();
  const inZone = (zone: string | null) => overview.members.filter((member) => member.zone === zone);
  const members = zones.flatMap(inZone);
  const shards = overview.keyspaces.flatMap(({ name, leaders }) => leaders.map((_, shard) => ({ keyspace: name, shard, title: leaders.length > 1 ? `${name}/${shard}` : name })));
  const [isExpanded, setExpanded] = useState(false);
  const rows = isExpanded ? shards : shards.slice(0, ROWS_MAX);
  const [placed, loads] = [byShard(placement.shards), byShard(placement.loads)];
  const replicas = new Map(members.map(({ id, figures }) => [id, byShard(figures?.replicas ?? [])]));
  // A shard that is not placed is on every member.
  const hosts = (shard: Shard): Named[] => placed(shard)?.hosts ?? members;
  const load = (shard: Shard) => {
    const found = loads(shard);
    return found && <small class="muted">{plural(found.requests_per_second, "request")}/s</small>;
  };
  return (
    <Card title="Replicas" aside={`${plural(shards.length, "shard")} on ${plural(members.length, "member")}`}>
      <div class="table">
        <table class="shard-map" aria-label="Replicas">
          <thead>
            <tr>
              <th>Zone</th>
              {zones.map((zone) => (
                <th key={zone} scope="colgroup" colSpan={inZone(zone).length}>
                  {zone ?? "no zone"}
                </th>
              ))}
            </tr>
            <tr>
              <th>Member</th>
              {members.map(({ id, name }) => (
                <th key={id} scope="col">
                  <a href={link("cluster", { member: id })}>{name || id}</a>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.map((shard) => (
              <tr key={shard.title}>
                <td>
                  <span class="strong">{shard.title}</span> {load(shard)}
                </td>
                {members.map((member) => (
                  <td key={member.id}>
                    <ReplicaCell overview={overview} member={member} shard={shard} replica={replicas.get(member.id)?.(shard)} isHost={hosts(shard).some(({ id }) => id === member.id)} />
                  </td>
                ))}
              </tr>
            ))}
            {overview.keyspaces.map(({ name, model }) => model === "eventual" && <RingRow key={name} keyspace={name} members={members} />)}
          </tbody>
        </table>
      </div>
      {rows.length < shards.length && <p class="blank"><button class="text-button" onClick={() => setExpanded(true)}>Show all {integer(shards.length)}</button></p>}
    </Card>
  );
}

/** Looks up the item of a shard in constant time. */
function byShard<T extends Shard>(items: T[]): (shard: Shard) => T | undefined {
  const key = ({ keyspace, shard }: Shard) => `${keyspace}/${shard}`;
  const index = new Map(items.map((item) => [key(item), item]));
  return (shard) => index.get(key(shard));
}

function ReplicaCell({ overview, member, shard, replica, isHost }: { overview: Overview; member: Member; shard: Shard; replica: Replica | undefined; isHost: boolean }) {
  if (!replica) {
    return isHost ? <Badge tone="bad">{member.state === "up" ? "Not running" : "Unreachable"}</Badge> : null;
  }
  const [tone, role]: [Tone, string] = replica.is_catching_up ? ["warning", "Catching up"] : leads(overview, member, shard) ? ["accent", "Leader"] : ["good", "Follower"];
  return (
    <>
      <Badge tone={tone}>{role}</Badge> <small class="muted">{bytes(replica.size_bytes)}</small>
    </>
  );
}

/** An eventual keyspace has no shards: each member holds a share of its ring. */
function RingRow({ keyspace, members }: { keyspace: string; members: Member[] }) {
  const ring = usePoll<{ members: { id: string; alive: boolean; share_percent: number }[] }>(`eventual/${encodeURIComponent(keyspace)}`, INTERVAL_MS).data;
  return (
    <tr>
      <td class="strong">{keyspace}</td>
      {members.map(({ id }) => {
        const own = ring?.members.find((member) => member.id === id);
        return <td key={id}>{own && <Badge tone={own.alive ? "good" : "bad"}>{own.alive ? `${own.share_percent}% of keys` : "Unreachable"}</Badge>}</td>;
      })}
    </tr>
  );
}
