// What a function prints, as it comes. The reader's place stays unless they are at the end.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAnswer } from "../api.js";
import { clock } from "../clock.js";
import { seconds } from "../format.js";
import { html } from "../html.js";

const LINES = 200;

export function Output({ name }) {
  const { value } = useAnswer("fleet", { do: "logs", name, tail: LINES }, 2);
  const [filter, setFilter] = useState("");
  const box = useRef(), isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current && box.current) box.current.scrollTop = box.current.scrollHeight;
  });
  const found = value?.lines.filter((line) => line.text.toLowerCase().includes(filter.toLowerCase()));
  const watch = ({ target }) => (isAtEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 20);
  const when = (line) => clock(seconds(line.at)).split(", ").at(-1);
  return html`
    <section>
      <div class="head">
        <h2>Output</h2>
        ${value?.lines.length > 0 && html`<input type="search" placeholder="Filter" aria-label="Filter output" value=${filter} onInput=${(event) => setFilter(event.target.value)} />`}
      </div>
      ${found?.length === 0
        ? html`<p class="empty">${filter ? "No line has that." : "Its present replicas have printed nothing."}</p>`
        : html`
          <div class="output" ref=${box} onScroll=${watch} tabindex="0" role="log" aria-live="off" aria-label="Output">
            ${found?.map((line, n) => {
              const isFirst = !line.call || line.call !== found[n - 1]?.call;
              return html`
                <p class=${isFirst ? "first" : ""}>
                  ${!isFirst ? html`<span></span>` : line.call ? html`<a href="#/call/${line.call}" title="The call that printed this">${when(line)}</a>` : html`<span>${when(line)}</span>`}
                  <code>${line.text}</code>
                </p>`;
            })}
          </div>`}
    </section>`;
}
