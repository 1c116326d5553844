// One of a few: buttons side by side, of which one is pressed. `choices` are `[value, text]`.
import { html } from "../html.js";

export function Choice({ label, choices, value, choose }) {
  return html`
    <div class="choice" role="group" aria-label=${label}>
      ${choices.map(([each, text]) => html`<button aria-pressed=${each === value} onClick=${() => choose(each)}>${text}</button>`)}
    </div>`;
}
