// The changes of etcd and Redis keys, which share one route.

import { send, withQuery } from "../../lib/api";
import type { Version } from "./editor";
import { DENIAL } from "./rights";
import { EMPTY_NAME, type Position } from "./view";

export interface Changeable {
  tag: string;
  may_edit: boolean;
  may_delete: boolean;
}

export function valuePath({ keyspace, db, key }: Position, if_tag?: string): string {
  return withQuery("dashboard/value", { keyspace, db, key: key === EMPTY_NAME ? "" : key, if_tag });
}

export function taggedVersion(position: Position, { tag, may_edit, may_delete }: Changeable): Omit<Version, "editEffect"> {
  const change = async (method: "PUT" | "DELETE", ifTag: string, value?: Blob) => void (await send(method, valuePath(position, ifTag), value));
  const create = { effect: "The key gets no lease and no expiry.", run: (value: Blob) => change("PUT", "none", value) };
  return {
    tag,
    editObstacle: !may_edit && DENIAL,
    deleteObstacle: !may_delete && DENIAL,
    save: (value) => change("PUT", tag, value),
    remove: (isForced) => change("DELETE", isForced ? "*" : tag),
    // Only an item's client knows its flags.
    create: position.keyspace === "memcached" ? undefined : create,
  };
}
