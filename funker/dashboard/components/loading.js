// Shown in place of data that hasn't loaded: a loading message after a short delay, or the error.
import { html, withInlineCode } from "../html.js";

export function Placeholder({ title, error }) {
  if (!error) return html`<p class="loading soft">Loading …</p>`;
  return html`
    <h1>${title}</h1>
    <div class="problem bad" role="alert">
      <div>
        <p class="message">${withInlineCode(error.message)}</p>
        ${error.hint && html`<p>${withInlineCode(error.hint)}</p>`}
      </div>
      <a class="button" href="#/">All functions</a>
    </div>`;
}
