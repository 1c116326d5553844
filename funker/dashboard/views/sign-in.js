// The sign-in form, which is the only view for users without a key.
import { useEffect, useState } from "preact/hooks";
import { html } from "../html.js";
import { key } from "../auth.js";

export function SignIn({ loadUser, signInError }) {
  const [error, setError] = useState(signInError);
  const tryKey = () => loadUser().catch((apiError) => setError(apiError.message));
  const submit = async (event) => {
    event.preventDefault();
    key.set(new FormData(event.target).get("token"));
    setError("");
    await tryKey();
  };
  useEffect(() => {
    if (key.get() && !signInError) tryKey(); // another tab has sent it just now
    addEventListener("key-found", tryKey);
    return () => removeEventListener("key-found", tryKey);
  }, []);
  return html`
    <main class="sign-in">
      <h1>Funker</h1>
      <p>On a machine that runs <code>funker</code>, this command opens the dashboard, signed in:</p>
      <pre tabindex="0">funker open</pre>
      <form onSubmit=${submit}>
        <input name="username" autocomplete="username" value="funker" hidden />
        <label for="token">Or enter a token</label>
        <input id="token" name="token" type="password" required autocomplete="current-password"
          placeholder="funker_…" aria-describedby=${error ? "error" : undefined} aria-invalid=${Boolean(error)} />
        ${error && html`<p id="error" class="bad" role="alert">${error}</p>`}
        <button class="main">Sign in</button>
      </form>
      <p class="soft">The token stays in this browser's tabs, and is gone when you close them.</p>
    </main>`;
}
