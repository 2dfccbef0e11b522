import { Badge, type Column, Meter, Table, type Tone } from "../../components/basics";
import { Search, Tabs, TimeField, usePause } from "../../components/controls";
import { Empty, Loaded, Unanswered } from "../../components/states";
import { withQuery } from "../../lib/api";
import { integer, time } from "../../lib/format";
import { link, navigate } from "../../lib/location";
import { usePoll } from "../../lib/poll";
import type { PageProps } from "../props";
import { type Listing, micros, type Summary } from "./model";
import { Waterfall } from "./waterfall";

const INTERVAL_MS = 3000;
const LIST_LENGTH = 50;

const FILTERS = [
  ["All", null],
  ["Errors", "error"],
  ["Slow", "slow"],
  ["Requested", "requested"],
] as const;

const REASON_TONES: Record<string, Tone> = { error: "bad", slow: "warning" };

export function TracesPage({ parameters }: PageProps) {
  const id = parameters.get("id");
  return id === null ? <TraceList query={Object.fromEntries(parameters)} /> : <Waterfall id={id} />;
}

function TraceList({ query }: { query: Partial<Record<string, string>> }) {
  const { reason = null, service = "", search = "", from = "", to = "" } = query;
  const pause = usePause();
  // The end includes its whole minute.
  const times = { from_ms: Date.parse(from) || null, to_ms: Date.parse(to) + 59_999 || null };
  const path = withQuery("traces", { reason, service, [searchParameter(search)]: search, ...times, limit: LIST_LENGTH });
  const listing = usePoll<Listing>(path, INTERVAL_MS, pause.isPaused);
  const tabs = FILTERS.map(([title, own]) => ({ title, href: link("traces", { ...query, reason: own }), isCurrent: own === reason }));
  const set = (name: string) => (text: string) => navigate(link("traces", { ...query, [name]: text.trim() }));
  return (
    <>
      <div class="toolbar">
        <Tabs label="Why a trace was kept" tabs={tabs} />
        <Search label="Trace id, operation or attribute=value" value={search} onSearch={set("search")} />
        {pause.button}
      </div>
      <div class="toolbar">
        <Search label="Service" value={service} onSearch={set("service")} />
        <TimeField label="From" value={from} onChange={set("from")} />
        <TimeField label="To" value={to} onChange={set("to")} />
      </div>
      <Loaded polled={listing}>
        {({ traces, unreachable, reach }) => (
          <>
            <Unanswered members={unreachable} />
            {traces.length === 0 ? (
              <Empty icon="traces" title={Object.keys(query).length > 0 ? "No such traces" : "No traces yet"} command={tracedRequest()}>
                Members keep the traces of failed and slow requests, and of those that ask for it:
              </Empty>
            ) : (
              <div class="card" {...pause.holdOnHover}>
                <Table label="Traces" columns={columns(traces)} rows={traces} rowKey={(trace) => trace.trace_id} />
              </div>
            )}
            <p class="muted">{describeReach(reach)}</p>
          </>
        )}
      </Loaded>
    </>
  );
}

function describeReach(reach: Listing["reach"]): string {
  const [error, slow, sampled, recent] = [reach.error_unix_us, reach.slow_unix_us, reach.sampled_unix_us, reach.recent_unix_us].map((us) => time(us / 1000));
  return `A search reaches back to ${error} for errors, ${slow} for slow traces, ${sampled} for sampled ones and ${recent} for the rest.`;
}

/** Which of the API's filters a text is for. */
function searchParameter(text: string): string {
  if (/^[0-9a-f]{6,32}$/i.test(text)) {
    return "id";
  }
  return /^[\w.-]+=/.test(text) ? "attribute" : "operation";
}

function tracedRequest(): string {
  const header = "traceparent: 00-$(openssl rand -hex 16)-$(openssl rand -hex 8)-01";
  return `curl ${location.origin}/v3/kv/put -H "${header}" -d '{"key":"YQ=="}'`;
}

function columns(traces: Summary[]): Column<Summary>[] {
  const longest = Math.max(1, ...traces.map((trace) => trace.duration_us));
  const tone = (trace: Summary) => REASON_TONES[trace.reason ?? ""];
  return [
    {
      title: "Request",
      cell: (trace) => (
        <a class="stack row-link" href={link("traces", { id: trace.trace_id })}>
          <b class="clip">{trace.name}</b>
          <small class="muted clip">{trace.error === null ? trace.service : `${trace.service} · ${trace.error}`}</small>
        </a>
      ),
    },
    { title: "Started", cell: (trace) => time(trace.start_unix_us / 1000), class: "optional" },
    { title: "Trace", cell: (trace) => trace.trace_id.slice(0, 8), class: "mono muted optional" },
    { title: "Kept as", cell: (trace) => trace.reason && <Badge tone={tone(trace)}>{trace.reason}</Badge> },
    { title: "Spans", cell: (trace) => integer(trace.span_count), class: "number optional" },
    {
      title: "Duration",
      cell: (trace) => (
        <span class="gauge long">
          <Meter share={trace.duration_us / longest} tone={tone(trace)} />
          <span>{micros(trace.duration_us)}</span>
        </span>
      ),
      class: "number",
    },
  ];
}
