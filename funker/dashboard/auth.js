// The reader's key. Each tab has its own copy, which ends with the tab: another program may use this
// address later. A new tab asks the open ones, which answer only while Funker answers them. Signing out
// ends the session in all tabs with the same key.
const NAME = "funker-key";
// Milliseconds for another tab to answer, and since the last answer of Funker.
const ASKED_MS = 150, HEARD_MS = 10_000;
const tabs = new BroadcastChannel("funker");
let heardAt = -Infinity, isAsking = false;

addEventListener("connected", () => (heardAt = performance.now()));
tabs.addEventListener("message", ({ data }) => {
  if (data.signedOut && data.signedOut === key.get()) dispatchEvent(new CustomEvent("signed-out"));
  if (data === "key!" && !key.get()) {
    isAsking = true; // without a time limit: the other tab is busy with its first picture
    tabs.postMessage("key?");
  }
  if (data.token && isAsking) {
    isAsking = false;
    if (!key.get()) key.set(data.token);
    dispatchEvent(new Event("key-found"));
  }
  if (data === "key?" && key.get() && performance.now() < heardAt + HEARD_MS) tabs.postMessage({ token: key.get() });
});

export const key = {
  get: () => sessionStorage.getItem(NAME) ?? "",
  set: (token) => sessionStorage.setItem(NAME, token.trim()),
  offer: () => tabs.postMessage("key!"), // to tabs that wait at the sign-in
  forget: () => {
    const token = key.get();
    sessionStorage.removeItem(NAME);
    if (token) tabs.postMessage({ signedOut: token });
  },
};

// Takes the key of another tab, if there is one. Returns whether this tab has a key.
export async function findKey() {
  if (key.get()) return true;
  await new Promise((done) => {
    const take = ({ data }) => {
      if (!data.token) return;
      key.set(data.token);
      done();
    };
    tabs.addEventListener("message", take);
    tabs.postMessage("key?");
    setTimeout(() => {
      tabs.removeEventListener("message", take);
      done();
    }, ASKED_MS);
  });
  return Boolean(key.get());
}
