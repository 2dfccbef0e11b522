// What a page shows instead of data: that it is loading, empty or refused.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { ApiError } from "../lib/api";
import { sentence } from "../lib/format";
import { althing } from "../lib/location";
import type { Polled } from "../lib/poll";
import type { Tone } from "./basics";
import { Icon, type IconName } from "./icons";

const COPIED_SHOWN_MS = 1500;

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : undefined}>
      <Icon name="warning" />
      <p>{children}</p>
    </div>
  );
}

/** Says that an answer lacks the part of some members. */
export function Unanswered({ members }: { members: string[] }) {
  return members.length > 0 ? <Notice tone="warning">No answer from {members.join(", ")}: this may be incomplete.</Notice> : null;
}

export function Command({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    const timer = isCopied ? setTimeout(() => setCopied(false), COPIED_SHOWN_MS) : undefined;
    return () => clearTimeout(timer);
  }, [isCopied]);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(true), () => setCopied(false));
  return (
    <div class="command">
      <code>{text}</code>
      {isSecureContext && (
        <button class="icon-button" onClick={copy} aria-label="Copy the command" title="Copy">
          <Icon name={isCopied ? "check" : "copy"} />
        </button>
      )}
    </div>
  );
}

interface EmptyProps {
  icon: IconName;
  title: string;
  /** What to type to fill the page. */
  command?: string;
  children?: ComponentChildren;
}

export function Empty({ icon, title, command, children }: EmptyProps) {
  return (
    <div class="empty">
      <span class="emblem">
        <Icon name={icon} />
      </span>
      <h3>{title}</h3>
      {children && <p class="muted">{children}</p>}
      {command && <Command text={command} />}
    </div>
  );
}

export function Problem({ error }: { error: ApiError }) {
  if (error.code === "no_system_keyspace") {
    return (
      <Empty icon="cluster" title="Not used yet" command={althing("keyspace create system")}>
        The first client of this service creates the keyspace “system” for its records. To create it now:
      </Empty>
    );
  }
  const titles: Record<number, string> = { 403: "You may not read this", 404: "Not found", 410: "Forgotten" };
  return (
    <Empty icon={error.status === 403 ? "locks" : "warning"} title={titles[error.status] ?? "Cannot load this"}>
      {sentence(error.message)}
    </Empty>
  );
}

/** Renders the data once it has come. During an outage the last data stays, with a notice. */
export function Loaded<T>({ polled: { data, error }, children }: { polled: Polled<T>; children: (data: T) => ComponentChildren }) {
  if (data === undefined) {
    return error ? <Problem error={error} /> : <div class="loading" role="progressbar" aria-label="Loading" />;
  }
  return (
    <>
      {error && error.status !== 0 && <Notice tone="warning">Not up to date: {error.message}.</Notice>}
      {children(data)}
    </>
  );
}
