// The open locks, transactions, sagas and deliveries, the most urgent first.

import { Card } from "../components/basics";
import { Search, Tabs } from "../components/controls";
import { Empty, Loaded, Notice } from "../components/states";
import { Unread, WorkList } from "../components/work";
import { link, navigate } from "../lib/location";
import { useWork, type Work } from "../lib/work";
import type { PageProps } from "./props";

const KINDS: [string, string | null][] = [
  ["All", null],
  ["Locks", "lock"],
  ["Transactions", "transaction"],
  ["Sagas", "saga"],
  ["Deliveries", "delivery"],
];

const SECTIONS: { title: string; states: Work["state"][]; aside?: string }[] = [
  { title: "In doubt", states: ["in_doubt"], aside: "Ask your services how each has ended. In a drill, resume nothing" },
  { title: "Stuck or failing", states: ["stuck", "failing"] },
  { title: "Under way", states: ["active"] },
];

export function WorkPage({ parameters, session }: PageProps) {
  const kind = parameters.get("kind");
  const prefix = parameters.get("prefix") ?? "";
  const polled = useWork({ kind, prefix });
  const tabs = KINDS.map(([title, own]) => ({ title, href: link("work", { kind: own, prefix }), isCurrent: own === kind }));
  return (
    <>
      <div class="toolbar">
        <Tabs label="Kind" tabs={tabs} />
        <Search label="Prefix of a lock, id or topic" value={prefix} onSearch={(text) => navigate(link("work", { kind, prefix: text }))} />
      </div>
      <Loaded polled={polled}>
        {(listing) => (
          <>
            <Unread listing={listing} />
            {listing.work.length + listing.unread.length === 0 && (
              <Empty icon="work" title={kind || prefix ? "No open work matches" : "No work is open"}>
                {session.is_root ? "Held locks, and unfinished transactions, sagas and deliveries appear here." : "You see only the work that your roles cover."}
              </Empty>
            )}
            {SECTIONS.map(({ title, states, aside }) => {
              const work = listing.work.filter(({ state }) => states.includes(state));
              return (
                work.length > 0 && (
                  <Card key={title} title={title} aside={aside}>
                    <WorkList label={title} work={work} />
                  </Card>
                )
              );
            })}
            {listing.more && <Notice tone="neutral">More work is open. Narrow it down by its kind or a prefix.</Notice>}
          </>
        )}
      </Loaded>
    </>
  );
}
