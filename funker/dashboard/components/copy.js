// A command or an id, with a button that copies it. Browsers allow that only with HTTPS or at localhost.
import { useState } from "preact/hooks";
import { html } from "../html.js";

export function Copy({ text }) {
  const [copied, setCopied] = useState("");
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text));
  return html`<span class="copy"><code>${text}</code>${navigator.clipboard && html` <button class="plain link" onClick=${copy}>${copied === text ? "Copied" : "Copy"}</button>`}</span>`;
}
