// What the user's roles allow, for the models whose own APIs do not say so.

import { withQuery } from "../../lib/api";
import { usePoll } from "../../lib/poll";
import { REFRESH_MS } from "./view";

export const DENIAL = "Your roles do not allow this change.";

/** Why the user cannot change the key, whose name has the escapes `\\` and `\xNN`. While that is unknown, the change itself will tell. */
export function useWriteObstacle(keyspace: string, key: string): string | false {
  const { data } = usePoll<{ may_write: boolean }>(withQuery("dashboard/rights", { keyspace, key }), REFRESH_MS);
  return data?.may_write === false && DENIAL;
}
