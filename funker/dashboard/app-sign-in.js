// Signs in to a private web app, and then opens the requested URL: see gateway/api/sign_in.py. An invitation link
// has its code in the fragment, which isn't sent to servers. Email scanners open links too, so a click is required.
const form = document.forms[0], { app, direct } = form.dataset;
const isSignInEndpoint = location.pathname.startsWith(`${app}.funker/`);
let [, isAutomatic, code] = (isSignInEndpoint && /^#(now=)?([\w-]+)$/.exec(location.hash)) || [];

async function signInError(tokenOrCode) {
  try {
    const response = await fetch(`${app}.funker/sign-in`, { headers: { "funker-sign-in": tokenOrCode }, cache: "no-store" });
    return response.ok ? "" : (await response.json()).message;
  } catch {
    return "There is no connection. Try again in a moment.";
  }
}

function render() {
  form.querySelector("div").hidden = form.token.disabled = Boolean(code);
  form.enter.textContent = code ? "Open" : "Sign in";
  document.getElementById("words").textContent = code ? "You are invited to this app." : form.dataset.words;
}

async function signIn() {
  const tokenOrCode = code ?? form.token.value.trim(), error = document.getElementById("error");
  form.enter.disabled = true;
  error.textContent = code || /^funker_[\w-]+$/.test(tokenOrCode)
    ? (await signInError(tokenOrCode)) || (await signInError(""))
    : "A token begins with funker_.";
  form.enter.disabled = false;
  code = undefined;
  if (error.textContent) render();
  else if (isSignInEndpoint) location.replace(app);
  // If the URL has a fragment, `replace` would only scroll. After a form submission, `reload` would resubmit it.
  else if (form.dataset.method === "GET") location.reload();
  else location.replace(location.pathname + location.search);
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  signIn();
});
addEventListener("hashchange", () => location.reload());
render();
if (code && isAutomatic && direct) signIn(); // opened by `funker open`, not linked from another site
