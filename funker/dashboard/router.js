// Where the reader is. The address has all that a colleague needs to see the same, and Back restores it.
// `#/function/price?last=1d` stays in the browser, so no function's URL can be in its way.
import { useEffect, useState } from "preact/hooks";

// For how long a page may grow until the reader's place in it is given up, and between two notes of it.
const GROWS_MS = 3000, NOTE_MS = 150;

export function place() {
  const [path, query] = location.hash.slice(2).split("?");
  const [page = "", name = ""] = path.split("/");
  return { page, name: decoded(name), query: new URLSearchParams(query) };
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // half a link
  }
}

// Changes what the page shows, without a step for Back. Empty values go.
export function choose(values) {
  const { query } = place();
  for (const [name, value] of Object.entries(values)) value ? query.set(name, value) : query.delete(name);
  history.replaceState(history.state, "", `#/${location.hash.slice(2).split("?")[0]}${query.size ? `?${query}` : ""}`);
  dispatchEvent(new Event("chosen"));
}

// A whole number in the address, up to `most`.
export const numberIn = (query, name, usual, most = Infinity) => Math.min(most, Math.max(0, parseInt(query.get(name))) || usual);

export function usePlace() {
  const [now, setNow] = useState(place);
  useEffect(() => {
    let growth, timer;
    const note = () => {
      clearTimeout(timer);
      if (!growth && scrollY !== history.state?.top) history.replaceState({ top: scrollY }, "");
    };
    const stop = () => (growth = growth?.disconnect());
    const chosen = () => setNow(place());
    const moved = () => {
      const top = history.state?.top ?? 0;
      chosen();
      stop();
      scrollTo(0, top);
      document.getElementById("main")?.focus({ preventScroll: true }); // so that screen readers read the new page
      if (!top) return;
      const own = (growth = new ResizeObserver(() => scrollTo(0, top)));
      growth.observe(document.body);
      setTimeout(() => growth === own && stop(), GROWS_MS);
    };
    const scrolled = () => {
      clearTimeout(timer);
      timer = setTimeout(note, NOTE_MS);
    };
    history.scrollRestoration = "manual";
    const listeners = { hashchange: moved, chosen, scroll: scrolled, click: note, wheel: stop, pointerdown: stop, keydown: stop };
    for (const [name, listener] of Object.entries(listeners)) addEventListener(name, listener, { passive: true });
  }, []);
  return now;
}
