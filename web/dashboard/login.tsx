import { useEffect, useRef, useState } from "preact/hooks";
import { Notice } from "./components/states";
import { logIn, logOutProblem, toApiError } from "./lib/api";
import { sentence } from "./lib/format";

export function Login() {
  const [refusal, setRefusal] = useState(logOutProblem);
  const [isBusy, setBusy] = useState(false);
  const name = useRef<HTMLInputElement>(null);
  const password = useRef<HTMLInputElement>(null);

  useEffect(() => {
    document.title = "Log in · Althing";
    name.current?.focus();
  }, []);

  async function submit(event: Event) {
    event.preventDefault();
    setBusy(true);
    try {
      await logIn(name.current?.value ?? "", password.current?.value ?? "");
    } catch (error) {
      setRefusal(toApiError(error).message);
      setBusy(false);
      password.current?.select();
    }
  }

  return (
    <main class="centered">
      <form class="card login" onSubmit={submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <div>
          <h1>Log in to Althing</h1>
          <p class="muted">You will see what your roles allow you to read.</p>
        </div>
        <label>
          User name
          <input ref={name} name="username" autocomplete="username" autocapitalize="none" required />
        </label>
        <label>
          Password
          <input ref={password} name="password" type="password" autocomplete="current-password" />
        </label>
        {refusal && <Notice tone="bad">{sentence(refusal)}</Notice>}
        <button class="button primary" disabled={isBusy}>
          Log in
        </button>
      </form>
    </main>
  );
}
