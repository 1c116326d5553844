// Tails a function's logs. It scrolls to new lines only while the user is at the end.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useQuery } from "../api.js";
import { stripAnsi } from "../ansi.js";
import { clock } from "../clock.js";
import { seconds } from "../format.js";
import { html } from "../html.js";
import { LogText } from "./log-text.js";

const TAIL_LINES = 200;

export function LogTail({ name }) {
  const { value } = useQuery("fleet", { do: "logs", name, adopted: true, tail: TAIL_LINES }, 2);
  const [filter, setFilter] = useState("");
  const box = useRef(), isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current && box.current) box.current.scrollTop = box.current.scrollHeight;
  });
  const lines = value?.lines.filter((line) => stripAnsi(line.text).toLowerCase().includes(filter.toLowerCase()));
  const onScroll = ({ target }) => (isAtEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 20);
  const when = (line) => clock(seconds(line.at)).split(", ").at(-1);
  return html`
    <section>
      <div class="head">
        <h2>Logs</h2>
        ${value?.lines.length > 0 && html`<input type="search" placeholder="Filter" aria-label="Filter logs" value=${filter} onInput=${(event) => setFilter(event.target.value)} />`}
      </div>
      ${lines?.length === 0
        ? html`<p class="empty">${filter ? "No matching lines." : "No logs from the current replicas."}</p>`
        : html`
          <div class="output" ref=${box} onScroll=${onScroll} tabindex="0" role="log" aria-live="off" aria-label="Logs">
            ${lines?.map((line, n) => {
              const isFirst = !line.call || line.call !== lines[n - 1]?.call;
              return html`
                <p class=${isFirst ? "first" : ""}>
                  ${!isFirst ? html`<span></span>` : line.call ? html`<a href="#/call/${line.call}" title="The call that printed this">${when(line)}</a>` : html`<span>${when(line)}</span>`}
                  <code><${LogText} text=${line.text} /></code>
                </p>`;
            })}
          </div>`}
    </section>`;
}
