// Stores the user's key. Each tab has its own copy in sessionStorage, because another program may later serve
// this origin. A new tab requests the key from open tabs, which reply only while Funker is responding to them.
// Signing out ends the session in all tabs with the same key.
const STORAGE_KEY = "funker-key";
// How long a new tab waits for another tab to send the key.
const TAB_REPLY_TIMEOUT_MS = 150;
// A tab shares its key only if Funker has responded within this time.
const MAX_RESPONSE_AGE_MS = 10_000;
const tabs = new BroadcastChannel("funker");
let lastResponseAt = -Infinity;
let isAwaitingKey = false;

addEventListener("connected", () => (lastResponseAt = performance.now()));
tabs.addEventListener("message", ({ data }) => {
  if (data.signedOut && data.signedOut === key.get()) dispatchEvent(new CustomEvent("signed-out"));
  if (data === "key!" && !key.get()) {
    isAwaitingKey = true; // no timeout, since the other tab is busy with its first render
    tabs.postMessage("key?");
  }
  if (data.token && isAwaitingKey) {
    isAwaitingKey = false;
    if (!key.get()) key.set(data.token);
    dispatchEvent(new Event("key-found"));
  }
  if (data !== "key?" || !key.get()) return;
  if (performance.now() < lastResponseAt + MAX_RESPONSE_AGE_MS) tabs.postMessage({ token: key.get() });
  else dispatchEvent(new Event("key-wanted")); // a tab in the background hasn't asked Funker for a while
});

export const key = {
  get: () => sessionStorage.getItem(STORAGE_KEY) ?? "",
  set: (token) => sessionStorage.setItem(STORAGE_KEY, token.trim()),
  offer: () => tabs.postMessage("key!"), // notifies tabs that show the sign-in form
  forget: () => {
    const token = key.get();
    sessionStorage.removeItem(STORAGE_KEY);
    if (token) tabs.postMessage({ signedOut: token });
  },
};

// Gets the key from another tab if this tab has none. Returns whether this tab now has a key.
export async function findKey() {
  if (key.get()) return true;
  await new Promise((resolve) => {
    const onMessage = ({ data }) => {
      if (!data.token) return;
      key.set(data.token);
      resolve();
    };
    tabs.addEventListener("message", onMessage);
    tabs.postMessage("key?");
    setTimeout(() => {
      tabs.removeEventListener("message", onMessage);
      resolve();
    }, TAB_REPLY_TIMEOUT_MS);
  });
  return Boolean(key.get());
}
