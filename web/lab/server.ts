// Requests to `althing lab`. Each throws an error with the server's explanation.

import { encode, type Flags } from "./address";
import { buildRun, type About, type Run } from "./model/run";
import { parseTrace } from "./model/trace";

export interface Protocol {
  name: string;
  nodesMax: number;
  /** The flags that it takes besides the common ones. */
  flags: string[];
  /** The kinds of statement that its schedules cannot have, such as `write` or `timeout`. */
  lacks: string[];
  knownFlaw: string | null;
}

export interface Catalog {
  protocols: Protocol[];
  /** The name of the trace that the server was started with. */
  file: string | null;
}

/** The server does not answer, so the same request may succeed later. */
export class ServerDownError extends Error {}

const FILE_BYTES_MAX = 64 << 20;
const NEWLINE = 10;

export async function fetchCatalog(): Promise<Catalog> {
  return JSON.parse(decode(await post("catalog"))) as Catalog;
}

export async function simulate(flags: Flags, signal: AbortSignal): Promise<Run> {
  const bytes = await post("run", encode(Object.entries(flags)), signal);
  const traceStart = bytes.indexOf(NEWLINE) + 1;
  return readRun(bytes.subarray(traceStart), JSON.parse(decode(bytes.subarray(0, traceStart))) as About);
}

/** Without a file, fetches the one that the server was started with. */
export async function openTrace(file: File | undefined, signal: AbortSignal): Promise<Run> {
  // The server would close the connection during the upload, and the browser would not show its answer.
  if (file && file.size > FILE_BYTES_MAX) {
    throw new Error("the file is larger than the limit of 64 MiB");
  }
  return readRun(await post(file ? "check" : "file", file, signal));
}

async function readRun(trace: Uint8Array<ArrayBuffer>, about?: About): Promise<Run> {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", trace));
  const sha256 = Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return buildRun(await parseTrace(decode(trace)), sha256, about);
}

async function post(route: string, body?: BodyInit, signal?: AbortSignal): Promise<Uint8Array<ArrayBuffer>> {
  const response = await fetch(`api/${route}`, { method: "POST", body, signal }).catch(() => {
    throw new ServerDownError("the lab's server does not answer: start it again with `althing lab`");
  });
  if (!response.ok) {
    throw new Error(await response.text());
  }
  return new Uint8Array(await response.arrayBuffer());
}

function decode(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes);
}
