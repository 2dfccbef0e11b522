// The narration of a run, and the inspector of one event.

import { useMemo } from "preact/hooks";
import { CAUSES_MAX } from "../diagram/draw";
import { readableContent } from "../model/content";
import type { Moment } from "../model/interventions";
import type { Run } from "../model/run";
import { countWhile } from "../model/search";
import type { Tone } from "../model/states";
import { formatTime } from "../model/time";
import { causesOf, exactFields, type TraceEvent } from "../model/trace";
import { describe } from "../model/words";

type Select = (event: TraceEvent) => void;

const NOTES_SHOWN = 40;
const EFFECTS_SHOWN = 8;
const FIELDS_SHOWN = 20;
const VALUE_CHARS_MAX = 2000;

export function Narration({ moment: { run, cursor }, onSelect }: { moment: Moment; onSelect: Select }) {
  const count = countWhile(run.notes, (note) => note.event.index < cursor);
  const notes = run.notes.slice(Math.max(0, count - NOTES_SHOWN), count).reverse();
  return (
    <section class="panel card narration" aria-label="What has happened">
      <h2>What has happened</h2>
      <div class="scroll">
        {notes.length === 0 && <p class="muted">Elections, faults and decisions appear here as the run plays.</p>}
        <ol class="events">
          {notes.map(({ event, tone }) => (
            <EventRow key={event.id} event={event} run={run} tone={tone} onSelect={onSelect} />
          ))}
        </ol>
      </div>
    </section>
  );
}

export function Inspector({ run, event, onSelect }: { run: Run; event: TraceEvent | undefined; onSelect: Select }) {
  return (
    <section class="panel card inspector" aria-label="Event">
      <h2>{event ? `Event ${event.id} · ${event.kind} · ${formatTime(event.time, 6)}` : "Event"}</h2>
      <div class="scroll" key={event?.id}>
        {event ? (
          <Details run={run} event={event} onSelect={onSelect} />
        ) : (
          <p class="muted">
            Click an arrow or a dot in the diagram, or step with <kbd>←</kbd> and <kbd>→</kbd>, to see an event's content and what caused it.
          </p>
        )}
      </div>
    </section>
  );
}

function Details({ run, event, onSelect }: { run: Run; event: TraceEvent; onSelect: Select }) {
  // Only the sending of a message records its content.
  const carrier = run.messages.byNumber.get(event.message ?? -1)?.send ?? event;
  const fields = event.kind === "violation" ? [] : exactFields(carrier).slice(0, FIELDS_SHOWN);
  const effects = useMemo(() => run.events.filter((other) => other.cause === event.id).slice(0, EFFECTS_SHOWN), [run, event]);
  const related = Object.entries({ Causes: causesOf(run.events, event, CAUSES_MAX), Effects: effects });
  return (
    <>
      <p class="headline" role="status">
        {describe(event, run)}
      </p>
      {fields.length > 0 && (
        <pre class="content">
          {fields.map(([name, value]) => (name === "text" ? readableContent(run, carrier, value) : `${name}: ${value}`).slice(0, VALUE_CHARS_MAX)).join("\n")}
        </pre>
      )}
      {related.map(
        ([title, events]) =>
          events.length > 0 && (
            <div key={title}>
              <h3>{title}</h3>
              <ol class="events" aria-label={title}>
                {events.map((other, index) => (
                  <EventRow key={index} event={other} run={run} tone="plain" onSelect={onSelect} />
                ))}
              </ol>
            </div>
          ),
      )}
    </>
  );
}

function EventRow({ event, run, tone, onSelect }: { event: TraceEvent; run: Run; tone: Tone; onSelect: Select }) {
  return (
    <li>
      <button type="button" class={`tone-${tone}`} onClick={() => onSelect(event)}>
        <time>{formatTime(event.time)}</time>
        <span>{describe(event, run).slice(0, VALUE_CHARS_MAX)}</span>
      </button>
    </li>
  );
}
