// Sagas, TCC, XA and messages, read through dtm's API.

import { Badge, Card, type Column, Facts, Table, type Tone } from "../components/basics";
import { Pager, Search, Tabs } from "../components/controls";
import { Empty, Loaded, Notice, Problem } from "../components/states";
import { StateBadge, WorkOf } from "../components/work";
import { get, ROOT, withQuery } from "../lib/api";
import { NONE, plural, time } from "../lib/format";
import { link, navigate } from "../lib/location";
import { usePoll } from "../lib/poll";
import { useScan } from "../lib/scan";
import type { PageProps } from "./props";

const API = `${ROOT}api/dtmsvr`;
const INTERVAL_MS = 2000;

/** dtm's names, with ours. */
const STATUSES = {
  prepared: ["Prepared", "neutral"],
  submitted: ["Running", "accent"],
  aborting: ["Rolling back", "warning"],
  succeed: ["Succeeded", "good"],
  failed: ["Failed", "bad"],
} satisfies Record<string, [string, Tone]>;

type Status = keyof typeof STATUSES;

interface Saga {
  gid: string;
  trans_type: string;
  status: Status;
  in_doubt?: boolean;
  /** The times are missing once only its outcome is kept. */
  create_time?: string;
  update_time?: string;
  next_cron_time?: string;
  rollback_reason?: string;
  last_error?: string;
  user?: string;
}

interface Call {
  branch_id: string;
  op: string;
  url: string;
  status: Status;
  skipped?: boolean;
  finish_time?: string;
  failed_attempts?: number;
  last_error?: string;
}

const COLUMNS: Column<Call>[] = [
  { title: "Branch", cell: ({ branch_id }) => branch_id, class: "mono" },
  {
    title: "Call",
    cell: ({ op, url, last_error }) => (
      <span class="stack wrap">
        <b>{op}</b>
        <small class="muted">{url}</small>
        {last_error && <small class="marked bad">{last_error}</small>}
      </span>
    ),
  },
  { title: "Result", cell: (call) => <Result call={call} /> },
  { title: "Finished", cell: ({ finish_time }) => at(finish_time) ?? NONE, class: "optional" },
];

export function SagasPage({ parameters }: PageProps) {
  const [status, gid, cursor] = [parameters.get("status"), parameters.get("gid"), parameters.get("cursor") ?? ""];
  const listing = useScan(status ?? "", cursor, async (position, signal) => {
    const page = await get<{ transactions: Saga[]; next_position: string }>(withQuery(`${API}/all`, { status, position }), signal);
    return { entries: page.transactions, next: page.next_position || null };
  });
  const tab = (title: string, own: string | null) => ({ title, href: link("sagas", { status: own }), isCurrent: own === status });
  const example = `curl ${location.origin}/api/dtmsvr/submit -d '{"gid":"order-17","trans_type":"saga","steps":[{"action":"","compensate":""}],"payloads":[""]}'`;
  if (listing.error?.status === 412) {
    return <Problem error={{ ...listing.error, code: "no_system_keyspace" }} />;
  }
  return (
    <>
      <div class="toolbar">
        <Tabs label="Status" tabs={[tab("All", null), ...Object.entries(STATUSES).map(([own, [title]]) => tab(title, own))]} />
        <Search label="Saga id (gid)" value="" onSearch={(text) => navigate(link("sagas", { status, gid: text.trim() }))} />
      </div>
      <Loaded polled={listing}>
        {({ entries, next, progress }) => {
          const shown = gid ?? entries[0]?.gid;
          return shown === undefined && next === null ? (
            <Empty icon="sagas" title={status ? "None with this status" : "No sagas"} command={example}>
              A saga calls services in order, and undoes the calls if one refuses. Submit an empty one:
            </Empty>
          ) : (
            <div class={gid === null ? "split" : "split selected"}>
              <Card title="By id">
                <ul class="list" aria-label="Sagas">
                  {entries.map((saga) => (
                    <Row key={saga.gid} saga={saga} href={link("sagas", { status, cursor, gid: saga.gid })} isSelected={saga.gid === shown} />
                  ))}
                </ul>
                <Pager cursor={cursor} next={next} progress={progress} linkTo={(to) => link("sagas", { status, cursor: to })} />
              </Card>
              {shown !== undefined && <Details gid={shown} />}
            </div>
          );
        }}
      </Loaded>
    </>
  );
}

function Row({ saga, href, isSelected }: { saga: Saga; href: string; isSelected: boolean }) {
  return (
    <li>
      <a href={href} aria-current={isSelected ? "true" : undefined}>
        <span class="stack">
          <span class="mono clip">{saga.gid}</span>
          <small class="muted">
            {at(saga.create_time)} · {saga.trans_type}
          </small>
        </span>
        <SagaBadge saga={saga} />
      </a>
    </li>
  );
}

function Details({ gid }: { gid: string }) {
  const polled = usePoll<{ transaction: Saga | null; branches: Call[]; may_be_lost?: boolean; forgotten?: boolean }>(withQuery(`${API}/query`, { gid }), INTERVAL_MS);
  const shown = polled.data?.transaction;
  return (
    <Card title={<span class="mono wrap">{gid}</span>} aside={shown && <SagaBadge saga={shown} />}>
      <Loaded polled={polled}>
        {({ transaction: saga, branches, may_be_lost, forgotten }) => {
          if (forgotten) {
            return <Empty icon="search" title="This id is forgotten">It was assigned longer ago than ids are kept, and may have run.</Empty>;
          }
          if (!saga) {
            return <Empty icon="search" title="No saga has this id">{may_be_lost && "It may have run before the cluster went back in time."}</Empty>;
          }
          const reason = saga.rollback_reason ?? saga.last_error;
          // dtm lists a branch's undo before its forward call.
          const calls = [...new Set(branches.map((call) => call.branch_id))].flatMap((id) => branches.filter((call) => call.branch_id === id).reverse());
          return (
            <>
              <Facts facts={[["Type", saga.trans_type], ["Created", at(saga.create_time)], ["Updated", at(saga.update_time)], ["Next attempt", at(saga.next_cron_time)], ["User", saga.user]]} />
              {reason && <Notice tone="warning">{reason}</Notice>}
              {saga.status !== "succeed" && saga.status !== "failed" && <WorkOf kind="saga" name={`dtm/${gid}`} />}
              <Table label="Calls" columns={COLUMNS} rows={calls} rowKey={({ branch_id, op }) => `${branch_id} ${op}`} />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

function Result({ call: { status, failed_attempts, skipped } }: { call: Call }) {
  if (skipped) {
    return <Badge tone="warning">Skipped</Badge>;
  }
  if (status !== "prepared") {
    return <StatusBadge status={status} />;
  }
  return failed_attempts ? <Badge tone="warning">{plural(failed_attempts, "failed attempt")}</Badge> : <>{NONE}</>;
}

function SagaBadge({ saga }: { saga: Saga }) {
  return saga.in_doubt ? <StateBadge state="in_doubt" /> : <StatusBadge status={saga.status} />;
}

function StatusBadge({ status }: { status: Status }) {
  const [title, tone] = STATUSES[status];
  return <Badge tone={tone}>{title}</Badge>;
}

function at(timestamp: string | undefined): string | undefined {
  return timestamp && time(Date.parse(timestamp));
}
