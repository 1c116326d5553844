// In the place of what hasn't come: nothing at first, then a word; or why it can't come.
import { html, marked } from "../html.js";

export function NothingYet({ title, error }) {
  if (!error) return html`<p class="nothing-yet soft">Asking Funker …</p>`;
  return html`
    <h1>${title}</h1>
    <div class="problem bad" role="alert">
      <div>
        <p class="says">${marked(error.message)}</p>
        ${error.hint && html`<p>${marked(error.hint)}</p>`}
      </div>
      <a class="button" href="#/">All functions</a>
    </div>`;
}
