// Parts of the page that load when somebody needs them, or once the browser has nothing else to do.
import { useState } from "preact/hooks";
import { html } from "./html.js";

const IDLE_MS = 300;

// later(() => import("./views/jobs.js").then((file) => file.JobsPage)) is a component like `JobsPage`.
export function later(load) {
  let Part;
  const get = async () => (Part ??= await load());
  addEventListener("load", () => setTimeout(get, IDLE_MS));
  return (about) => {
    const [, draw] = useState(false);
    if (Part) return html`<${Part} ...${about} />`;
    get().then(() => draw(true));
    return null;
  };
}
