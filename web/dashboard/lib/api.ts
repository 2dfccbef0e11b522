// Calls the member that served the page, as the user who logged in.

const BASE = "../althing/v1/";
/** Leads from `BASE` to the root of the port, where Consul's and dtm's APIs are. */
export const ROOT = "../../";
const TIMEOUT_MS = 8000;
/** A change may wait for an election, or call a subscriber. */
const CHANGE_TIMEOUT_MS = 30_000;
/** Tells this page from another site's, behind a proxy that rewrites `Host`. */
const OWN_PAGE = { "althing-same-origin": "1" };

/** Kept for this tab alone, and never in a cookie. */
const TOKEN_KEY = "althing-token";
const CREDENTIALS_EVENT = "credentialschange";
const RIGHTS_EVENT = "rightschange";

let isLoggingOut = false;

export interface Session {
  needs_login: boolean;
  user: string | null;
  is_root: boolean;
  may_monitor: boolean;
  /** Differs once the user's permissions have changed. */
  rights_tag: string;
}

export class ApiError extends Error {
  constructor(
    /** 0 if there was no response. */
    readonly status: number,
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export function toApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, "unreachable", "the member does not answer");
}

/** For `catch`: turns a 404 into null. */
export function nullIfMissing(error: unknown): null {
  if (toApiError(error).status !== 404) {
    throw error;
  }
  return null;
}

/** Appends the parameters that have a value. */
export function withQuery(path: string, parameters: Record<string, string | number | null | undefined>): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== null && value !== undefined && value !== "") {
      query.set(name, String(value));
    }
  }
  return query.size > 0 ? `${path}?${query}` : path;
}

export function get<T>(path: string, signal = new AbortController().signal): Promise<T> {
  return call(path, { signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) });
}

/** A `Blob` is sent as it is, and any other body as JSON. */
export function send<T>(method: "POST" | "PUT" | "DELETE", path: string, body?: object): Promise<T> {
  const sent = body instanceof Blob ? body : JSON.stringify(body);
  return call(path, { method, body: sent, signal: AbortSignal.timeout(CHANGE_TIMEOUT_MS) });
}

async function call<T>(path: string, request: RequestInit): Promise<T> {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const response = await fetch(BASE + path, {
    headers: token === null ? OWN_PAGE : { ...OWN_PAGE, authorization: `Bearer ${token}` },
    ...request,
    cache: "no-store",
  });
  // During a logout, the answer to that request comes last, and says whether it has worked.
  if (response.status === 401 && token !== null && !isLoggingOut) {
    forgetToken();
  }
  return read(response);
}

export async function logIn(name: string, password: string): Promise<void> {
  const response = await fetch(`${BASE}dashboard/session`, { method: "POST", headers: OWN_PAGE, body: JSON.stringify({ name, password }) });
  sessionStorage.setItem(TOKEN_KEY, (await read<{ token: string }>(response)).token);
  logOutProblem = undefined;
  dispatchEvent(new Event(CREDENTIALS_EVENT));
}

/** A user who is known by a client certificate has none, and cannot log out. */
export function hasToken(): boolean {
  return sessionStorage.getItem(TOKEN_KEY) !== null;
}

/** Why the last logout did not reach every member, if it did not. */
export let logOutProblem: string | undefined;

/** Ends the login on the server, so that copies of this tab lose it too. This tab forgets the token whatever the answer. */
export async function logOut(): Promise<void> {
  isLoggingOut = true;
  try {
    await call("dashboard/session", { method: "DELETE", signal: AbortSignal.timeout(TIMEOUT_MS) });
  } catch (error) {
    const { status, message } = toApiError(error);
    // With 401 the login had ended already.
    logOutProblem = status === 401 ? undefined : `copies of this tab may still be logged in: ${message}`;
  }
  isLoggingOut = false;
  forgetToken();
}

function forgetToken(): void {
  sessionStorage.removeItem(TOKEN_KEY);
  dispatchEvent(new Event(CREDENTIALS_EVENT));
}

/** Returns a function that stops listening. */
export function onCredentialsChange(listener: () => void): () => void {
  addEventListener(CREDENTIALS_EVENT, listener);
  return () => removeEventListener(CREDENTIALS_EVENT, listener);
}

export function announceRightsChange(): void {
  dispatchEvent(new Event(RIGHTS_EVENT));
}

/** Repeated denials look like an intrusion, so a denied request is repeated only once the user's rights have changed. */
export function afterRightsChange(retry: () => void, signal: AbortSignal): void {
  addEventListener(RIGHTS_EVENT, retry, { once: true, signal });
}

async function read<T>(response: Response): Promise<T> {
  if (response.ok) {
    return response.json();
  }
  if (!response.headers.get("content-type")?.startsWith("application/json")) {
    throw new ApiError(response.status, "", (await response.text()).slice(0, 300) || `status ${response.status}`);
  }
  const refusal: { error?: string; message?: string } = await response.json();
  throw new ApiError(response.status, refusal.error ?? "", refusal.message ?? `status ${response.status}`);
}
