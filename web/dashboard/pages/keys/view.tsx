// What the browsers of all data models share: the position in the address, the list and the value.

import { Badge } from "../../components/basics";
import { Pager } from "../../components/controls";
import { Icon } from "../../components/icons";
import { Empty } from "../../components/states";
import { bytes } from "../../lib/format";
import { link } from "../../lib/location";
import { isPattern } from "./pattern";

export const REFRESH_MS = 2000;

/** Empty fields are left out of the address. */
export interface Position {
  keyspace: string;
  db: string;
  prefix: string;
  cursor: string;
  key: string;
}

/** Stands in the address for Redis' key with an empty name. No other key is spelled so, since a backslash is doubled. */
export const EMPTY_NAME = String.raw`\empty`;

export function nameOf(key: string): string {
  return key === EMPTY_NAME ? "(empty name)" : key;
}

export function linkTo(position: Position, change: Partial<Position>): string {
  return link("keys", { ...position, ...change });
}

/** The part of a prefix up to and with its last slash. */
export function folderOf(prefix: string): string {
  return prefix.slice(0, prefix.lastIndexOf("/") + 1);
}

/** A page of an etcd or Redis keyspace. */
export interface Listing {
  entries: { key: string; kind: string; memory_bytes?: number }[];
  next: string | null;
}

export interface Row {
  name: string;
  href: string;
  isFolder: boolean;
  isSelected: boolean;
  note?: string;
  sizeBytes?: number;
}

/** The row of a key or folder, in a model whose keys are paths. */
export function pathRow(position: Position, key: string, isFolder: boolean): Row {
  return {
    // A key can be named like its folder.
    name: key.slice(folderOf(position.prefix).length) || key,
    href: linkTo(position, isFolder ? { prefix: key, cursor: "", key: "" } : { key }),
    isFolder,
    isSelected: !isFolder && key === position.key,
  };
}

/** The row of a key, in a model without folders. */
export function flatRow(position: Position, { key: name, kind, memory_bytes }: Listing["entries"][number]): Row {
  const key = name || EMPTY_NAME;
  return { name: nameOf(key), href: linkTo(position, { key }), isFolder: false, isSelected: key === position.key, note: kind, sizeBytes: memory_bytes };
}

interface ListProps {
  position: Position;
  rows: Row[];
  next: string | null;
  progress?: number;
  /** Whether the pages follow no order of keys. */
  isScan?: boolean;
  /** What to type to get a first key. */
  command: string;
}

export function KeyList({ position, rows, next, progress, isScan, command }: ListProps) {
  if (rows.length === 0 && next === null && !position.cursor) {
    return position.prefix.length > 0 && position.prefix !== "/" ? (
      <Empty icon="search" title="No match">
        No key that you may read {isScan && isPattern(position.prefix) ? "matches this pattern" : "starts with this prefix"}.
      </Empty>
    ) : (
      <Empty icon="keys" title="No keys yet" command={command}>
        Nothing here that you may read. Write a key:
      </Empty>
    );
  }
  return (
    <>
      <ul class="list" aria-label="Keys">
        {rows.map(({ name, href, isFolder, isSelected, note, sizeBytes }) => (
          <li key={`${isFolder} ${name}`}>
            <a href={href} aria-current={isSelected ? "true" : undefined}>
              <Icon name={isFolder ? "folder" : "file"} />
              <span class="mono clip" title={name}>
                {name}
              </span>
              {sizeBytes !== undefined && <small class="muted number">{bytes(sizeBytes)}</small>}
              {note && <Badge>{note}</Badge>}
            </a>
          </li>
        ))}
      </ul>
      {isScan && (next !== null || position.cursor) && (
        <footer class="muted">This is one page of a scan. Keys that sort between these may be on other pages: search for a prefix or a pattern to find them.</footer>
      )}
      <Pager cursor={position.cursor} next={next} progress={progress} linkTo={(cursor) => linkTo(position, { cursor })} />
    </>
  );
}

export function Breadcrumbs({ position }: { position: Position }) {
  const segments = folderOf(position.prefix).match(/[^/]*\//g) ?? [];
  const to = (prefix: string) => linkTo(position, { prefix, cursor: "", key: "" });
  return (
    <nav class="breadcrumbs" aria-label="Folders">
      <a href={to("")}>{position.keyspace}</a>
      {segments.map((segment, index) => (
        <a key={index} class="mono" href={to(segments.slice(0, index + 1).join(""))}>
          {segment}
        </a>
      ))}
    </nav>
  );
}

/** The start of a value, as the server sends it. */
export interface Excerpt {
  text: string;
  is_binary: boolean;
  size_bytes: number;
  is_truncated: boolean;
}

/** With `isExact`, JSON is not indented. */
export function ValueText({ value, label = "Value", isExact }: { value: Excerpt; label?: string; isExact?: boolean }) {
  const remarks = [value.is_binary && "Binary: other bytes are shown as \\xNN.", value.is_truncated && `Only the start of ${bytes(value.size_bytes)} is shown.`];
  return (
    <>
      <pre class="value" tabIndex={0} aria-label={label}>
        {value.size_bytes === 0 ? <span class="muted">(empty)</span> : isExact ? value.text : indentJson(value.text)}
      </pre>
      {remarks.some(Boolean) && <footer class="muted">{remarks.filter(Boolean).join(" ")}</footer>}
    </>
  );
}

/** Indents JSON only where that changes nothing but white space: large numbers, for one, do not survive parsing. */
function indentJson(text: string): string {
  try {
    const parsed: unknown = JSON.parse(text);
    return JSON.stringify(parsed) === text.trim() ? JSON.stringify(parsed, null, 2) : text;
  } catch {
    return text;
  }
}
