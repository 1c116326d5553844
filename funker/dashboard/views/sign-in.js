// All that people without a key see.
import { useEffect, useState } from "preact/hooks";
import { html } from "../html.js";
import { key } from "../auth.js";

export function SignIn({ meet, refused }) {
  const [error, setError] = useState(refused);
  const tryKey = () => meet().catch((refused) => setError(refused.message));
  const enter = async (event) => {
    event.preventDefault();
    key.set(new FormData(event.target).get("token"));
    setError("");
    await tryKey();
  };
  useEffect(() => {
    addEventListener("key-found", tryKey);
    return () => removeEventListener("key-found", tryKey);
  }, []);
  return html`
    <main class="sign-in">
      <h1>Funker</h1>
      <p>On a machine that runs <code>funker</code>, this command opens the page, signed in:</p>
      <pre tabindex="0">funker open</pre>
      <form onSubmit=${enter}>
        <input name="username" autocomplete="username" value="funker" hidden />
        <label for="token">Or give the token of a key</label>
        <input id="token" name="token" type="password" required autocomplete="current-password"
          placeholder="funker_…" aria-describedby=${error ? "error" : undefined} aria-invalid=${Boolean(error)} />
        ${error && html`<p id="error" class="bad" role="alert">${error}</p>`}
        <button class="main">Sign in</button>
      </form>
      <p class="soft">The token stays in this browser's tabs, and is gone when you close them.</p>
    </main>`;
}
