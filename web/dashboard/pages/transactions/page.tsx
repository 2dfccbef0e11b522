import { useMemo } from "preact/hooks";
import { Badge, Card, Facts } from "../../components/basics";
import { Search, Tabs, usePause } from "../../components/controls";
import { Empty, Loaded, Notice } from "../../components/states";
import { WorkOf } from "../../components/work";
import { withQuery } from "../../lib/api";
import { NONE, plural, sentence, time } from "../../lib/format";
import { althing, link, navigate } from "../../lib/location";
import { usePoll } from "../../lib/poll";
import type { PageProps } from "../props";
import { participant, standing, type Transaction } from "./model";
import { Timeline } from "./timeline";

const INTERVAL_MS = 2000;
const LIST_LENGTH = 50;

export function TransactionsPage({ parameters }: PageProps) {
  const open = parameters.get("open") ? "true" : null;
  const chosen = parameters.get("id");
  const pause = usePause();
  const listing = usePoll<{ transactions: Transaction[] }>(withQuery("transactions", { open, limit: LIST_LENGTH }), INTERVAL_MS, pause.isPaused);
  // Until one is chosen, the first that was listed stays open.
  const newest = listing.data?.transactions[0]?.id;
  const first = useMemo(() => newest, [open, newest === undefined]);
  const id = chosen ?? first;
  const tabs = [
    { title: "Recent", href: link("transactions"), isCurrent: !open },
    { title: "Unfinished", href: link("transactions", { open: "true" }), isCurrent: Boolean(open) },
  ];
  return (
    <>
      <div class="toolbar">
        <Tabs label="Which transactions" tabs={tabs} />
        <Search label="Transaction id" value="" onSearch={(text) => navigate(link("transactions", { open, id: text.trim() }))} />
        {pause.button}
      </div>
      <Loaded polled={listing}>
        {({ transactions }) =>
          transactions.length === 0 && chosen === null ? (
            <Empty icon="transactions" title={open ? "Nothing is unfinished" : "No recent transactions"} command={althing("tx run --put orders/17=placed")}>
              A transaction changes several keyspaces, databases or services at once. Run one:
            </Empty>
          ) : (
            <div class={chosen === null ? "split" : "split selected"}>
              <Card title={open ? "Unfinished" : "Unfinished and recent"} aside={transactions.length}>
                <ul class="list" aria-label="Transactions" {...pause.holdOnHover}>
                  {transactions.map((transaction) => (
                    <Row key={transaction.id} transaction={transaction} href={link("transactions", { open, id: transaction.id })} isSelected={transaction.id === id} />
                  ))}
                </ul>
              </Card>
              {id !== undefined && <Details id={id} />}
            </div>
          )
        }
      </Loaded>
    </>
  );
}

function Row({ transaction, href, isSelected }: { transaction: Transaction; href: string; isSelected: boolean }) {
  const { tone, text } = standing(transaction);
  return (
    <li>
      <a href={href} aria-current={isSelected ? "true" : undefined}>
        <span class="stack">
          <span class="mono clip">{transaction.id}</span>
          <small class="muted clip">
            {time(transaction.began_at_ms ?? NaN)} · {transaction.branches.map(participant).join(", ") || "no branch yet"}
          </small>
        </span>
        <Badge tone={tone}>{text}</Badge>
      </a>
    </li>
  );
}

function Details({ id }: { id: string }) {
  const polled = usePoll<Transaction>(`transactions/${encodeURIComponent(id).replaceAll("%3A", ":")}`, INTERVAL_MS);
  const shown = polled.data && standing(polled.data);
  return (
    <Card title={<span class="mono wrap">{id}</span>} aside={shown && <Badge tone={shown.tone}>{shown.text}</Badge>}>
      <Loaded polled={polled}>
        {(transaction) => (
          <>
            <Facts
              facts={[
                ["Began", transaction.began_at_ms === null ? NONE : time(transaction.began_at_ms)],
                ["Protocol", transaction.protocol.toUpperCase()],
                ["Concurrency", transaction.concurrency],
                ["Branches", transaction.began_at_ms === null ? "No longer kept" : plural(transaction.branches.length, "participant")],
                ["User", transaction.user],
              ]}
            />
            {transaction.reason && <Notice tone="warning">{sentence(transaction.reason.message)}</Notice>}
            {(!transaction.finished || transaction.heuristic) && <WorkOf kind="transaction" name={`tx/${transaction.global_id ?? transaction.id}`} />}
            {transaction.began_at_ms !== null && <Timeline transaction={transaction} />}
          </>
        )}
      </Loaded>
    </Card>
  );
}
