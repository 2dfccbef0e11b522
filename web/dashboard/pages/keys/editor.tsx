// Edits and deletes the key that is shown. A change names the version that the user has seen, so it never overwrites a later one.

import type { ComponentChildren } from "preact";
import { type Outcome, useAsk } from "../../components/confirmation";
import { Empty, Loaded, Notice } from "../../components/states";
import { ApiError, get, toApiError } from "../../lib/api";
import { bytes } from "../../lib/format";
import { usePoll } from "../../lib/poll";
import { type Draft, useDraft } from "./drafts";
import { DATA_BYTES_MAX, spellText, unspell } from "./excerpt";
import { type Excerpt, nameOf, type Position, REFRESH_MS, ValueText } from "./view";

/** A text area turns a carriage return into a line feed, and does not show a format character. */
const UNTYPABLE = /[\r\p{Cf}]/u;

/** One version of a key, with the changes that apply to exactly that version. */
export interface Version {
  /** Differs once the key has changed. */
  tag: string;
  /** What an edit starts from. A collection has none. */
  value?: Excerpt | null;
  /** Why the user cannot edit it, or delete it. */
  editObstacle?: string | false;
  deleteObstacle?: string | false;
  /** What else an edit or a deletion does. */
  editEffect: string;
  deleteEffect?: string | false;
  save: (value: Blob) => Outcome;
  /** With `isForced`, it deletes any version. */
  remove: (isForced: boolean) => Outcome;
  /** Writes the key anew once it is gone, unless somebody else has done so. Not every model can. */
  create?: { effect: string; run: (value: Blob) => Outcome };
}

interface EditorProps<T> {
  position: Position;
  /** Where the key is read. */
  path: string;
  versionOf: (data: T) => Version;
  children: (data: T) => ComponentChildren;
}

/** Shows a key with its buttons. A draft outlasts the key's deletion and any failure, so that no typing is lost. */
export function Editor<T>({ position, path, versionOf, children }: EditorProps<T>) {
  const polled = usePoll<T>(path, REFRESH_MS);
  const [draft, setDraft] = useDraft(position);
  const current = polled.data === undefined ? undefined : tellingGone(versionOf(polled.data), path);
  const isGone = polled.error?.status === 404;
  return (
    <>
      {draft ? (
        <Form position={position} draft={draft} current={current} isGone={isGone} onChange={setDraft} />
      ) : (
        current && <Buttons position={position} version={current} onEdit={setDraft} />
      )}
      {isGone ? <Empty icon="search" title="There is no such key" /> : <Loaded polled={polled}>{children}</Loaded>}
    </>
  );
}

/** The APIs refuse a change alike whether the key was written or deleted, so a refusal is followed by a read. */
function tellingGone(version: Version, path: string): Version {
  async function explained(change: Outcome) {
    try {
      return (await change) ?? undefined;
    } catch (thrown) {
      const isMissing = (error: unknown) => toApiError(error).status === 404;
      const isGone = toApiError(thrown).code === "changed" && (await get(path).then(() => false, isMissing));
      throw isGone ? new ApiError(404, "gone", "the key is gone: it was deleted or has expired since it was read") : thrown;
    }
  }
  return { ...version, save: (value) => explained(version.save(value)), remove: (isForced) => explained(version.remove(isForced)) };
}

function Buttons({ position, version, onEdit }: { position: Position; version: Version; onEdit: (draft: Draft) => void }) {
  const ask = useAsk();
  const { value, deleteObstacle, deleteEffect, remove } = version;
  const editObstacle = value && (version.editObstacle || (value.is_truncated && "The value is too large to edit here."));
  const order = (label: string, isForced: boolean) => ({ label, run: () => remove(isForced) });
  const content = (
    <p>
      This deletes the key from {placeOf(position)}. {deleteEffect}
    </p>
  );
  const askToDelete = () => ask({ ...order("Delete", false), override: order("Delete anyway", true), subject: nameOf(position.key), content, result: "The key is deleted." });
  return (
    <div class="actions key-actions">
      {value && (
        <button class="button" disabled={Boolean(editObstacle)} onClick={() => onEdit(draftOf(version, value))}>
          Edit
        </button>
      )}
      <button class="button" disabled={Boolean(deleteObstacle)} onClick={askToDelete}>
        Delete
      </button>
      {(editObstacle || deleteObstacle) && <small class="muted">{[...new Set([editObstacle, deleteObstacle])].filter(Boolean).join(" ")}</small>}
    </div>
  );
}

interface FormProps {
  position: Position;
  draft: Draft;
  current?: Version;
  isGone: boolean;
  onChange: (draft?: Draft) => void;
}

function Form({ position, draft, current, isGone, onChange }: FormProps) {
  const ask = useAsk();
  const { base, text, isSpelled } = draft;
  const newer = current && current.tag !== base.tag ? current : undefined;
  const creation = isGone ? base.create : undefined;
  const value = isSpelled ? unspell(text) : new Blob([text]);
  const isTooLarge = value.size > DATA_BYTES_MAX;
  const label = creation ? "Create it again" : "Save";

  function submit(event: Event) {
    event.preventDefault();
    // While the tag is the same, the latest reading has the more exact expiry.
    const { save, editEffect } = newer || !current ? base : current;
    const { effect, run } = creation ?? { effect: editEffect, run: save };
    const content = (
      <>
        <p>
          This writes the value below to {placeOf(position)}. {effect}
        </p>
        <ValueText label="New value" value={{ text, is_binary: false, size_bytes: value.size, is_truncated: false }} isExact />
      </>
    );
    async function write() {
      const surprise = await run(value);
      onChange();
      return surprise ?? undefined;
    }
    ask({ label, subject: nameOf(position.key), content, result: "The value is saved.", run: write });
  }

  return (
    <form class="editor" onSubmit={submit}>
      <textarea
        class="mono"
        aria-label="Edited text"
        rows={8}
        spellcheck={false}
        autocapitalize="none"
        ref={focusOnce}
        value={text}
        onInput={(event) => onChange({ ...draft, text: event.currentTarget.value })}
      />
      {isSpelled && <small class="muted">Write a byte as \xNN, and a backslash as \\.</small>}
      {isTooLarge && <Notice tone="warning">The text is larger than {bytes(DATA_BYTES_MAX)}, which is the most that can be saved here.</Notice>}
      {isGone && <Notice tone="warning">The key is gone since you began.{!creation && " Copy your text: only a client of this model can create the key again."}</Notice>}
      {newer && (
        <Notice tone="warning">
          The key has changed since you began. Its new value is below.{" "}
          <button type="button" class="text-button marked accent" onClick={() => onChange({ ...draft, base: newer })}>
            Let my text replace it
          </button>
        </Notice>
      )}
      <div class="actions">
        <button type="button" class="button" onClick={() => onChange()}>
          Discard changes
        </button>
        <button class="button primary" disabled={isTooLarge || (isGone && !creation)}>
          {label}
        </button>
      </div>
    </form>
  );
}

function focusOnce(element: HTMLElement | null): void {
  element?.focus();
}

function draftOf(base: Version, { text, is_binary }: Excerpt): Draft {
  const needsEscapes = !is_binary && UNTYPABLE.test(text);
  return { base, text: needsEscapes ? spellText(text, /[\\\r\p{Cf}]/gu) : text, isSpelled: is_binary || needsEscapes };
}

function placeOf({ keyspace, db }: Position): string {
  return Number(db) > 0 ? `database ${db} of “${keyspace}”` : `“${keyspace}”`;
}
