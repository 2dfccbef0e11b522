// Open work, which looks the same on every page.

import { age, plural } from "../lib/format";
import { link } from "../lib/location";
import { useWork, type Work, type WorkListing } from "../lib/work";
import { Actions } from "./actions";
import { Badge, type Tone } from "./basics";
import { Loaded, Notice } from "./states";

const UNREAD_SHOWN_MAX = 5;

const STATES: Record<Work["state"], [string, Tone]> = {
  in_doubt: ["In doubt", "bad"],
  stuck: ["Stuck", "bad"],
  failing: ["Failing", "warning"],
  active: ["Active", "accent"],
};

export function StateBadge({ state }: { state: Work["state"] }) {
  const [title, tone] = STATES[state];
  return <Badge tone={tone}>{title}</Badge>;
}

export function WorkList({ label, work }: { label: string; work: Work[] }) {
  return (
    <ul class="work" aria-label={label}>
      {work.map((item) => (
        <li key={item.name} aria-label={item.name}>
          <div class="stack wrap">
            <span>
              <StateBadge state={item.state} /> <a class="mono" href={linkTo(item)}>{item.name}</a>
            </span>
            <span>Waits for {item.waits_for}</span>
            <small class="muted">{summary(item)}</small>
          </div>
          <Actions work={item} />
        </li>
      ))}
    </ul>
  );
}

/** For the details of a saga or a transaction. It shows nothing once that has ended. */
export function WorkOf({ kind, name }: { kind: Work["kind"]; name: string }) {
  return <Loaded polled={useWork({ kind, name })}>{({ work }) => <WorkList label="Open work" work={work} />}</Loaded>;
}

/** The parts that a listing lacks. */
export function Unread({ listing: { unread } }: { listing: WorkListing }) {
  const shown = unread.slice(0, UNREAD_SHOWN_MAX).map(({ source, error }) => `Cannot read ${source}: ${error}. `);
  const hidden = unread.length - shown.length;
  return unread.length === 0 ? null : (
    <Notice tone="warning">
      This list is incomplete. {shown} {hidden > 0 && `Cannot read ${plural(hidden, "more part")}.`}
    </Notice>
  );
}

function summary({ kind, owner, age_ms, waiting }: Work): string {
  const parts = [kind, owner, age_ms !== null && `${age(age_ms / 1000)} old`, waiting && plural(waiting, kind === "lock" ? "waiter" : "message")];
  return parts.filter(Boolean).join(" · ");
}

function linkTo({ name, id, keyspace }: Work): string {
  switch (name.split("/")[0]) {
    case "lock":
      return link("locks", { keyspace, prefix: id });
    case "consul":
    case "zookeeper":
      return link("locks", { prefix: id });
    case "tx":
      return link("transactions", { open: "true", id });
    case "dtm":
      return link("sagas", { gid: id });
    case "acme":
      return link("services");
    default:
      return link("subscriptions");
  }
}
