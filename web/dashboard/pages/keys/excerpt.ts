// Bytes as text, and back.

import type { Excerpt } from "./view";

/** As much as the server shows of an etcd value, and lets the page write. */
export const DATA_BYTES_MAX = 64 << 10;

export function fromBase64(text: string | null): Uint8Array {
  return Uint8Array.from(atob(text ?? ""), (character) => character.charCodeAt(0));
}

export function excerpt(data: Uint8Array): Excerpt {
  const start = data.subarray(0, DATA_BYTES_MAX);
  const isTruncated = start.length < data.length;
  // By default a decoder drops a byte order mark, which an edit would then remove.
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(start, { stream: isTruncated });
  const isBinary = /[^\P{Cc}\t\n\r]|\ufffd/u.test(text);
  return { text: isBinary ? Array.from(start, spell).join("") : text, is_binary: isBinary, size_bytes: data.length, is_truncated: isTruncated };
}

export function spell(byte: number): string {
  const character = String.fromCharCode(byte);
  return /[ -~]/.test(character) ? character.replace("\\", "\\\\") : `\\x${byte.toString(16).padStart(2, "0")}`;
}

/** Spells text as the server spells a key: with `\\`, and `\xNN` for what is invisible. */
export function spellText(text: string, hidden = /[\\\p{Cc}\p{Cf}]/gu): string {
  return text.replace(hidden, (part) => Array.from(new TextEncoder().encode(part), spell).join(""));
}

/** The reverse of spelling. A backslash that starts no escape stands for itself. */
export function unspell(text: string): Blob {
  const parts = text.split(/(\\\\|\\x[0-9a-fA-F]{2})/);
  const escaped = (part: string) => (part === "\\\\" ? "\\" : Uint8Array.of(Number.parseInt(part.slice(2), 16)));
  return new Blob(parts.map((part, index) => (index % 2 === 1 ? escaped(part) : part)));
}
