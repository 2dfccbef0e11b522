// What lies behind one row: its slowest request, its errors, and the ways to narrow it down.

import { Facts, Prose } from "../../components/basics";
import { bytes, integer, rate, sentence, time } from "../../lib/format";
import { link } from "../../lib/location";
import { usePoll } from "../../lib/poll";
import type { Trace } from "../traces/model";
import { type Example, labelsOf, millis, type Row } from "./model";

const SCRIPT_CALL = /^(eval|fcall|exec$)/;
const TRACE_INTERVAL_MS = 60_000;

export function Details({ row, query }: { row: Row; query: Partial<Record<string, string>> }) {
  const labels = Object.entries(labelsOf(row)).filter(([, label]) => label !== null);
  const narrowed = (by?: string) => link("operations", { ...query, ...Object.fromEntries(labels), by });
  return (
    <div class="operation" role="group" aria-label="Details">
      <Facts
        facts={[
          ["Requests", integer(row.count)],
          ["Per second", rate(row.per_second)],
          ["Median", millis(row.p50_ms)],
          ["p90", millis(row.p90_ms)],
          ["p99", millis(row.p99_ms)],
          ["Received", row.bytes_in > 0 && bytes(row.bytes_in)],
          ["Sent", row.bytes_out > 0 && bytes(row.bytes_out)],
        ]}
      />
      {row.blocking && <p class="muted">These requests wait on purpose, so their time is no latency.</p>}
      <Request title="Slowest request" example={row.slowest} />
      {row.last_error && <Request title="Latest error" example={row.last_error} />}
      {row.reasons.length > 0 && (
        <ul aria-label="Errors">
          {row.reasons.map(({ error, advice, rejected, count }, index) => (
            <li key={index}>
              <span class="marked bad">
                {integer(count)} {rejected ? "rejected" : "failed"}:
              </span>{" "}
              {error}
              {advice && (
                <p class="muted">
                  <Prose text={sentence(advice)} />
                </p>
              )}
            </li>
          ))}
        </ul>
      )}
      {labels.length > 0 && (
        <p class="onward">
          {row.operation === null && <a href={narrowed()}>Show its operations</a>}
          {row.client === null && <a href={narrowed("client")}>Show its clients</a>}
        </p>
      )}
    </div>
  );
}

function Request({ title, example }: { title: string; example: Example }) {
  const { operation, keyspace, client, member, ended_unix_ms, duration_ms, error, trace_id } = example;
  // Rows have a fixed set of names, so only the trace knows which script has run.
  const trace = usePoll<Trace>(trace_id !== null && SCRIPT_CALL.test(operation) ? `traces/${trace_id}` : null, TRACE_INTERVAL_MS, true).data;
  const script = trace?.spans.find(({ attributes }) => attributes.script)?.attributes.script;
  return (
    <section aria-label={title}>
      <h3>{title}</h3>
      <p>
        <span class="mono">{operation}</span> took <b>{millis(duration_ms)}</b>
        {error !== null && ` (${error})`}. {trace_id === null ? <span class="muted">No trace was kept.</span> : <a href={link("traces", { id: trace_id })}>Open its trace</a>}
      </p>
      {script && (
        <p>
          {operation.startsWith("fcall") ? "Function" : "Script"} <span class="mono wrap">{script}</span>
        </p>
      )}
      <p class="muted">
        From {client}
        {keyspace !== null && `, in keyspace ${keyspace}`}, answered by {member} at {time(ended_unix_ms)}
      </p>
    </section>
  );
}
