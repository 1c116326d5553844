// A row of toggle buttons, of which one is selected. `choices` are `[value, text]` pairs.
import { html } from "../html.js";

export function ToggleGroup({ label, choices, value, onChange }) {
  return html`
    <div class="choice" role="group" aria-label=${label}>
      ${choices.map(([choice, text]) => html`<button aria-pressed=${choice === value} onClick=${() => onChange(choice)}>${text}</button>`)}
    </div>`;
}
