// Chooses between the login form and the pages.

import { useEffect, useState } from "preact/hooks";
import { Confirmations } from "./components/confirmation";
import { Problem } from "./components/states";
import { announceRightsChange, onCredentialsChange, type Session } from "./lib/api";
import { usePoll } from "./lib/poll";
import { Login } from "./login";
import { Shell } from "./shell";

const SESSION_CHECK_MS = 5000;

export function App() {
  // Each login or logout starts afresh, so that nothing read by one user is shown to the next.
  const [generation, setGeneration] = useState(0);
  useEffect(() => onCredentialsChange(() => setGeneration((previous) => previous + 1)), []);
  return <Gate key={generation} />;
}

function Gate() {
  const { data: session, error } = usePoll<Session>("dashboard/session", SESSION_CHECK_MS);
  useEffect(announceRightsChange, [session?.rights_tag]);
  if (session?.needs_login || error?.status === 401) {
    return <Login />;
  }
  if (session) {
    return (
      <Confirmations>
        <Shell session={session} />
      </Confirmations>
    );
  }
  return <main class="centered">{error && <Problem error={error} />}</main>;
}
