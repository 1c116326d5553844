// Lists a function's slowest, failed or latest calls, with a bar for each call's duration.
import { useState } from "preact/hooks";
import { useQuery } from "../api.js";
import { ToggleGroup } from "./toggle-group.js";
import { clock, hour } from "../clock.js";
import { brief, duration } from "../format.js";
import { html } from "../html.js";
import { setParams, intParam } from "../router.js";

const DEFAULT_ROWS = 12;
const MAX_ROWS = 200;
const KINDS = [["slowest", "Slowest"], ["failed", "Failed"], ["latest", "Latest"]];
const EMPTY_MESSAGES = { slowest: "No calls in this time range.", failed: "No failed calls in this time range.", latest: "No finished calls yet." };

// Shows the calls of the last `minutes`, or of the time range that the user has selected in a graph.
export function CallList({ name, condition, query, minutes }) {
  const [defaultKind] = useState({ errors: "failed", slow: "slowest" }[condition?.kind] ?? "latest");
  const kind = query.get("calls") in EMPTY_MESSAGES ? query.get("calls") : defaultKind;
  const from = intParam(query, "from", 0);
  const to = intParam(query, "to", 0);
  const endpoint = query.get("path") ?? "";
  const limit = intParam(query, "rows", DEFAULT_ROWS, MAX_ROWS);
  // Rounded to the minute, or the query would change every second.
  const since = from || (kind === "latest" ? 0 : 60 * (Math.floor(Date.now() / 60_000) - minutes));
  const fields = { do: "calls", function: name, failed: kind === "failed", slowest: kind === "slowest", endpoint, since, until: to, limit };
  const { value: calls } = useQuery("page", fields, since && minutes > 60 ? 30 : 4);
  const maxMs = Math.max(...(calls ?? []).map((call) => call.took_ms), 1);
  return html`
    <section>
      <div class="head">
        <h2>Calls${from > 0 && html`, ${clock(from, { isBrief: true })}–${hour(to)} <button class="plain clear" aria-label="Clear the time range" onClick=${() => setParams({ from: 0, to: 0 })}>×</button>`}
          ${endpoint && html` <code>${endpoint}</code> <button class="plain clear" aria-label="Show all paths" onClick=${() => setParams({ path: "" })}>×</button>`}</h2>
        <${ToggleGroup} label="Filter calls" choices=${KINDS} value=${kind} onChange=${(calls) => setParams({ calls, rows: 0 })} />
      </div>
      ${calls?.length === 0 && html`<p class="empty">${EMPTY_MESSAGES[from && kind === "latest" ? "slowest" : kind]}</p>`}
      <ul class="calls ${calls?.some(errorOf) ? "" : "plain"}">${calls?.map((call) => html`<${Call} key=${call.id} call=${call} maxMs=${maxMs} />`)}</ul>
      ${calls?.length >= limit && (limit < MAX_ROWS
        ? html`<button class="plain link more" onClick=${() => setParams({ rows: 2 * limit })}>Show more</button>`
        : html`<p class="empty">For other calls, select a time range in a graph.</p>`)}
    </section>`;
}

// Returns the error message, unless the status already says it all.
const errorOf = (call) => (call.outcome === "ok" || (call.outcome === "server_error" && call.method) ? "" : call.message || call.outcome);

function Call({ call, maxMs }) {
  const request = call.method && html`<b class="status ${call.status >= 500 ? "failing" : ""}">${call.status ?? "–"}</b> <code>${call.method} ${call.path}</code> `;
  return html`
    <li>
      <a href="#/call/${call.id}">
        <time title=${clock(call.began)}>${clock(call.began).split(", ").at(-1)}</time>
        <span class="truncate">${request}${brief(call.input) || (!request && html`<span class="soft">–</span>`)}</span>
        <span class="truncate bad" title=${call.message}>${errorOf(call)}</span>
        <span class="track" aria-hidden="true"><i style=${{ width: `${(100 * call.took_ms) / maxMs}%` }}></i></span>
        <span class="took">${duration(call.took_ms)}</span>
      </a>
    </li>`;
}
