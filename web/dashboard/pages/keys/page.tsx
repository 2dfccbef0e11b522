import type { ComponentType } from "preact";
import { Card } from "../../components/basics";
import { Search, Select } from "../../components/controls";
import { Empty } from "../../components/states";
import { link, navigate } from "../../lib/location";
import type { PageProps } from "../props";
import { ConsulKeys, ConsulValue } from "./consul";
import { identityOf } from "./drafts";
import { EtcdKeys, EtcdValue } from "./etcd";
import { EventualKeys, EventualValue } from "./eventual";
import { RedisKeys, RedisValue } from "./redis";
import { Ring } from "./ring";
import { Breadcrumbs, linkTo, nameOf, type Position } from "./view";
import { Znode, Znodes } from "./zookeeper";

type View = ComponentType<{ position: Position }>;

const ETCD = { Keys: EtcdKeys, Value: EtcdValue };
const MODELS: Record<string, { Keys: View; Value: View }> = {
  etcd: ETCD,
  redis: { Keys: RedisKeys, Value: RedisValue },
  zookeeper: { Keys: Znodes, Value: Znode },
  eventual: { Keys: EventualKeys, Value: EventualValue },
  consul: { Keys: ConsulKeys, Value: ConsulValue },
};

const PATTERN_LABEL = "Key or prefix, or a pattern: *:43*";
const SEARCH_LABELS: Record<string, string> = { zookeeper: "Path, such as /app/", redis: PATTERN_LABEL, eventual: PATTERN_LABEL };

/** No keyspace can have this name. */
const CONSUL_KV = { name: "Consul KV", model: "consul" };

const REDIS_DATABASES = Array.from({ length: 16 }, (_, number) => String(number));

export function KeysPage({ parameters, overview }: PageProps) {
  const field = (name: string) => parameters.get(name) ?? "";
  const position = { keyspace: field("keyspace") || "default", db: field("db"), prefix: field("prefix"), cursor: field("cursor"), key: field("key") };
  // `system` holds the services' secrets, so only Consul's keys in it are offered.
  const keyspaces = overview.keyspaces.map((keyspace) => (keyspace.name === "system" ? CONSUL_KV : keyspace));
  const model = keyspaces.find(({ name }) => name === position.keyspace)?.model ?? "etcd";
  const { Keys, Value } = MODELS[model] ?? ETCD;
  const move = (change: Partial<Position>) => navigate(linkTo(position, { ...change, cursor: "", key: "" }));
  return (
    <>
      <div class="toolbar">
        <Select label="Keyspace" value={position.keyspace} options={keyspaces.map(({ name }) => name)} onSelect={(keyspace) => navigate(link("keys", { keyspace }))} />
        {model === "redis" && <Select label="Database" value={position.db || "0"} options={REDIS_DATABASES} onSelect={(db) => move({ db })} />}
        <Search label={SEARCH_LABELS[model] ?? "Key or prefix"} value={position.prefix} onSearch={(prefix) => move({ prefix })} />
      </div>
      <div class={position.key ? "split selected" : "split"}>
        <Card title={<Breadcrumbs position={position} />} aside={`${model} model`}>
          <Keys position={position} />
        </Card>
        {position.key ? (
          <Card title={<span class="mono wrap">{nameOf(position.key)}</span>}>
            {/* A draft belongs to one key. */}
            <Value key={identityOf(position)} position={position} />
          </Card>
        ) : (
          <div class="card placeholder">
            <Empty icon="file" title="No key selected">
              Choose a key to follow, edit or delete it.
            </Empty>
          </div>
        )}
      </div>
      {model === "eventual" && <Ring position={position} overview={overview} />}
    </>
  );
}
