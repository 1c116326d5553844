// Lazy loading: a component is imported on first use, or shortly after the page has loaded.
import { useState } from "preact/hooks";
import { html } from "./html.js";

const PRELOAD_DELAY_MS = 300;

// lazy(() => import("./views/jobs.js").then((module) => module.JobsPage)) behaves like `JobsPage`.
export function lazy(load) {
  let Component;
  const get = async () => (Component ??= await load());
  addEventListener("load", () => setTimeout(get, PRELOAD_DELAY_MS));
  return (props) => {
    const [, setLoaded] = useState(false);
    if (Component) return html`<${Component} ...${props} />`;
    get().then(() => setLoaded(true));
    return null;
  };
}
