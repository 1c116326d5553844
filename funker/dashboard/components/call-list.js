// A function's calls: the slowest, the failed, or the latest, with bars to compare them by.
import { useState } from "preact/hooks";
import { useAnswer } from "../api.js";
import { Choice } from "./toggle-group.js";
import { clock, hour } from "../clock.js";
import { brief, duration } from "../format.js";
import { html } from "../html.js";
import { choose, numberIn } from "../router.js";

const LIMIT = 12, MOST = 200;
const KINDS = [["slowest", "Slowest"], ["failed", "Failed"], ["latest", "Latest"]];
const NONE = { slowest: "No calls in this time.", failed: "No call has failed in this time.", latest: "No call has ended yet." };

// The calls are those of the graphs' `minutes`, or of the time that the reader has marked there.
export function CallList({ name, trouble, query, minutes }) {
  const [usual] = useState({ errors: "failed", slow: "slowest" }[trouble?.kind] ?? "latest");
  const kind = query.get("calls") in NONE ? query.get("calls") : usual;
  const [from, to, limit] = [numberIn(query, "from", 0), numberIn(query, "to", 0), numberIn(query, "rows", LIMIT, MOST)];
  // To the minute, or each second would be another question.
  const since = from || (kind === "latest" ? 0 : 60 * (Math.floor(Date.now() / 60_000) - minutes));
  const fields = { do: "calls", function: name, failed: kind === "failed", slowest: kind === "slowest", since, until: to, limit };
  const { value: calls } = useAnswer("page", fields, since && minutes > 60 ? 30 : 4);
  const most = Math.max(...(calls ?? []).map((call) => call.took_ms), 1);
  return html`
    <section>
      <div class="head">
        <h2>Calls${from > 0 && html`, ${clock(from, { isBrief: true })}–${hour(to)} <button class="plain clear" aria-label="Calls of any time" onClick=${() => choose({ from: 0, to: 0 })}>×</button>`}</h2>
        <${Choice} label="Which calls" choices=${KINDS} value=${kind} choose=${(calls) => choose({ calls, rows: 0 })} />
      </div>
      ${calls?.length === 0 && html`<p class="empty">${NONE[from && kind === "latest" ? "slowest" : kind]}</p>`}
      <ul class="calls ${calls?.some((call) => call.message) ? "" : "plain"}">${calls?.map((call) => html`<${Call} key=${call.id} call=${call} most=${most} />`)}</ul>
      ${calls?.length >= limit && (limit < MOST
        ? html`<button class="plain link more" onClick=${() => choose({ rows: 2 * limit })}>Show more</button>`
        : html`<p class="empty">For other calls, mark a time in a graph.</p>`)}
    </section>`;
}

function Call({ call, most }) {
  const isBad = call.outcome !== "ok";
  return html`
    <li>
      <a href="#/call/${call.id}">
        <time title=${clock(call.began)}>${clock(call.began).split(", ").at(-1)}</time>
        <span class="said">${brief(call.input) || html`<span class="soft">–</span>`}</span>
        <span class="said bad" title=${call.message}>${isBad && (call.message || call.outcome)}</span>
        <span class="track" aria-hidden="true"><i style=${{ width: `${(100 * call.took_ms) / most}%` }}></i></span>
        <span class="took">${duration(call.took_ms)}</span>
      </a>
    </li>`;
}
