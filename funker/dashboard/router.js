// Client-side routing. The URL holds all view state, so views can be shared and Back restores them.
// Routes are fragments, such as `#/function/price?last=1d`, so they can't collide with a function's URL.
import { useEffect, useState } from "preact/hooks";

// After navigation, the scroll position is restored for this long while the content loads.
const RESTORE_SCROLL_TIMEOUT_MS = 3000;
// The scroll position is saved once scrolling has paused for this long.
const SAVE_SCROLL_DEBOUNCE_MS = 150;

export function currentRoute() {
  const [path, query] = location.hash.slice(2).split("?");
  const [page = "", name = ""] = path.split("/");
  return { page, name: decoded(name), query: new URLSearchParams(query) };
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // malformed, such as a truncated link
  }
}

// Updates the route's query parameters without adding a history entry. Empty values are removed.
export function setParams(values) {
  const { query } = currentRoute();
  for (const [name, value] of Object.entries(values)) value ? query.set(name, value) : query.delete(name);
  history.replaceState(history.state, "", `#/${location.hash.slice(2).split("?")[0]}${query.size ? `?${query}` : ""}`);
  dispatchEvent(new Event("chosen"));
}

// Returns a positive integer query parameter, or else `fallback`, capped at `max`.
export const intParam = (query, name, fallback, max = Infinity) => Math.min(max, Math.max(0, parseInt(query.get(name))) || fallback);

export function useRoute() {
  const [route, setRoute] = useState(currentRoute);
  useEffect(() => {
    let resizeObserver, timer;
    const saveScroll = () => {
      clearTimeout(timer);
      if (!resizeObserver && scrollY !== history.state?.top) history.replaceState({ top: scrollY }, "");
    };
    const stopRestoring = () => (resizeObserver = resizeObserver?.disconnect());
    const updateRoute = () => setRoute(currentRoute());
    const onNavigate = () => {
      const top = history.state?.top ?? 0;
      updateRoute();
      stopRestoring();
      scrollTo(0, top);
      document.getElementById("main")?.focus({ preventScroll: true }); // so that screen readers read the new page
      if (!top) return;
      const observer = (resizeObserver = new ResizeObserver(() => scrollTo(0, top)));
      resizeObserver.observe(document.body);
      setTimeout(() => resizeObserver === observer && stopRestoring(), RESTORE_SCROLL_TIMEOUT_MS);
    };
    const onScroll = () => {
      clearTimeout(timer);
      timer = setTimeout(saveScroll, SAVE_SCROLL_DEBOUNCE_MS);
    };
    history.scrollRestoration = "manual";
    const listeners = { hashchange: onNavigate, chosen: updateRoute, scroll: onScroll, click: saveScroll, wheel: stopRestoring, pointerdown: stopRestoring, keydown: stopRestoring };
    for (const [name, listener] of Object.entries(listeners)) addEventListener(name, listener, { passive: true });
  }, []);
  return route;
}
