// Signs in to an app, and then opens what the visitor wanted: see gateway/api/sign_in.py. A link has its code after #,
// which reaches no server. Programs that check links in mails open them, too, so a person has to press the button.
const form = document.forms[0], { app, direct } = form.dataset;
const isAtDoor = location.pathname.startsWith(`${app}.funker/`);
let [, isNow, code] = (isAtDoor && /^#(now=)?([\w-]+)$/.exec(location.hash)) || [];

async function refusalOf(offer) {
  try {
    const response = await fetch(`${app}.funker/sign-in`, { headers: { "funker-sign-in": offer }, cache: "no-store" });
    return response.ok ? "" : (await response.json()).message;
  } catch {
    return "There is no connection. Try again in a moment.";
  }
}

function show() {
  form.querySelector("div").hidden = form.token.disabled = Boolean(code);
  form.enter.textContent = code ? "Open" : "Sign in";
  document.getElementById("words").textContent = code ? "You are invited to this app." : form.dataset.words;
}

async function enter() {
  const offer = code ?? form.token.value.trim(), error = document.getElementById("error");
  form.enter.disabled = true;
  error.textContent = code || /^funker_[\w-]+$/.test(offer)
    ? (await refusalOf(offer)) || (await refusalOf(""))
    : "A token begins with funker_.";
  form.enter.disabled = false;
  code = undefined;
  if (error.textContent) show();
  else if (isAtDoor) location.replace(app);
  // With a part after #, `replace` would only scroll. After a form, `reload` would send it again.
  else if (form.dataset.method === "GET") location.reload();
  else location.replace(location.pathname + location.search);
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  enter();
});
addEventListener("hashchange", () => location.reload());
show();
if (code && isNow && direct) enter(); // from `funker open`, and not from a page of somebody else
