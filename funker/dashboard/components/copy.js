// A command or id with a copy button. The clipboard API is available only over HTTPS or on localhost.
import { useState } from "preact/hooks";
import { html } from "../html.js";

export function Copy({ text }) {
  const [copied, setCopied] = useState("");
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text));
  return html`<span class="copy"><code>${text}</code>${navigator.clipboard && html` <button class="plain link" onClick=${copy}>${copied === text ? "Copied" : "Copy"}</button>`}</span>`;
}
