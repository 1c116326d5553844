// Graphs of a function's calls, errors, latency, HTTP statuses and replicas, and a breakdown of where its time is spent.
import { useState } from "preact/hooks";
import { Chart } from "./chart.js";
import { ToggleGroup } from "./toggle-group.js";
import { clock } from "../clock.js";
import { approximate, duration, percent, rate, sum } from "../format.js";
import { html } from "../html.js";
import { setParams } from "../router.js";

const WINDOWS = [["15m", "15 min"], ["1h", "1 hour"], ["6h", "6 hours"], ["1d", "1 day"], ["7d", "7 days"]];
export const MINUTES = new Map([["15m", 15], ["1h", 60], ["6h", 360], ["1d", 1440], ["7d", 10080]]);
// The color of each status class, from the top of a stacked bar to its bottom.
const STATUS_COLORS = [["1xx", "line"], ["2xx", "fill"], ["3xx", "fill-strong"], ["4xx", "slow-fill"], ["5xx", "bad-fill"]];
const START = "+start";
const QUEUE = "+queue";

export function Graphs({ fn, last, hasCalls }) {
  const [hovered, setHovered] = useState(null);
  const { first, step_s, calls, errors, median_ms, p95_ms } = fn.minutes;
  const at = calls.map((_, n) => first + n * step_s);
  const marks = (fn.versions ?? []).map((version) => ({ at: version.at, text: `v${version.number}` }));
  const isNow = hovered == null || hovered >= at.length;
  const when = isNow ? "now" : clock(at[hovered], { isBrief: true });
  const stats = isNow
    ? { calls: `${rate(fn.rate)}/s`, failed: percent(fn.calls ? fn.errors / fn.calls : null), ...(fn.errors < fn.calls && { median: fn.median_ms, p95: fn.p95_ms }) }
    : { calls: `${rate(calls[hovered] / step_s)}/s`, failed: percent(calls[hovered] ? errors[hovered] / calls[hovered] : null), median: median_ms[hovered], p95: p95_ms[hovered] };
  const onSelect = (from, to) => setParams({ from: at[from], to: at[to] + step_s, rows: 0 });
  // Points are drawn at the middle of their interval, or latency would seem to rise before the deploy that caused it.
  const shared = { at: at.map((start) => start + step_s / 2), marks, onHover: setHovered, onSelect };
  const none = html`<p class="empty">${calls.some(Boolean) ? "No successful calls in this time range." : "No calls in this time range. The graphs update once a minute."}</p>`;
  const range = html`<${ToggleGroup} label="Time range" choices=${WINDOWS} value=${last} onChange=${(last) => setParams({ last })} />`;
  const replicas = html`<${Replicas} fn=${fn} last=${last} index=${isNow ? null : hovered} when=${when} shared=${shared} />`;
  if (!hasCalls) return html`<div class="graphs">${range}${replicas}</div>`;
  return html`
    <div class="graphs">
      ${range}
      <section>
        <h2>Calls <small>${when}</small></h2>
        <dl class="stats">
          <div><dt><i class="key bar-calls"></i>Calls</dt><dd>${stats.calls}</dd></div>
          <div><dt><i class="key bar-errors"></i>Errors</dt><dd>${stats.failed}</dd></div>
          ${errors.some(Boolean) && html`<div><dt>${isNow ? "Failed in this time range" : "Failed"}</dt><dd>${(isNow ? sum(errors) : errors[hovered]).toLocaleString()}</dd></div>`}
        </dl>
        ${!calls.some(Boolean) ? none : html`<${Chart} ...${shared} key="calls-${last}" label="Calls and errors" format=${(n) => n.toLocaleString()}
          series=${[{ values: calls, color: "fill", kind: "bars" }, { values: errors, color: "bad-fill", kind: "bars" }]} />`}
      </section>
      <section>
        <h2>Latency <small>${when}</small></h2>
        <dl class="stats">
          <div><dt><i class="key line-median"></i>p50</dt><dd>${approximate(stats.median)}</dd></div>
          <div><dt><i class="key line-p95"></i>p95</dt><dd>${approximate(stats.p95)}</dd></div>
        </dl>
        ${median_ms.every((ms) => ms == null) ? calls.some(Boolean) && none : html`<${Chart} ...${shared} key="times-${last}" label="p50 and p95 latency"
          format=${(ms) => (ms ? duration(ms) : "0")}
          series=${[{ values: p95_ms, color: "fill-strong", kind: "line" }, { values: median_ms, color: "ink", kind: "line" }]} />`}
      </section>
      ${replicas}
      <${Statuses} statuses=${fn.minutes.statuses} last=${last} index=${isNow ? null : hovered} when=${when} shared=${shared} />
    </div>
    <${TimeBreakdown} fn=${fn} />`;
}

// `index` is the point under the pointer, or null. `shared` has the properties that all charts share.
function Replicas({ fn, last, index, when, shared }) {
  const { replicas } = fn.minutes;
  const counts = replicas.filter((count) => count != null);
  return html`
    <section>
      <h2>Replicas <small>${when}</small></h2>
      <dl class="stats">
        <div><dt><i class="key bar-calls"></i>Replicas</dt><dd>${(index == null ? fn.wanted : replicas[index]) ?? "–"}</dd></div>
        <div><dt>Peak</dt><dd>${Math.max(fn.wanted, ...counts)}</dd></div>
      </dl>
      ${counts.length === 0
        ? html`<p class="empty">The graphs update once a minute.</p>`
        : html`<${Chart} ...${shared} key="replicas-${last}" label="Replicas" format=${(n) => (Number.isInteger(n) ? n : "")}
            series=${[{ values: replicas, color: "fill-strong", fill: "fill", kind: "steps" }]} />`}
    </section>`;
}

function Statuses({ statuses, last, index, when, shared }) {
  const classes = STATUS_COLORS.filter(([name]) => name in statuses);
  if (!classes.length) return null;
  // Bars are stacked by drawing the tallest first.
  const series = classes.map(([name, color], n) => ({
    values: statuses[name].map((_, point) => sum(classes.slice(n).map(([below]) => statuses[below][point]))),
    color,
    kind: "bars",
  }));
  return html`
    <section>
      <h2>HTTP status <small>${index == null ? "in this time range" : when}</small></h2>
      <dl class="stats">${classes.map(([name, color]) => html`
        <div><dt><i class="key" style=${{ background: `var(--${color})` }}></i>${name}</dt><dd>${(index == null ? sum(statuses[name]) : statuses[name][index]).toLocaleString()}</dd></div>`)}
      </dl>
      <${Chart} ...${shared} key="statuses-${last}-${classes.join()}" label="Responses by status class" format=${(n) => n.toLocaleString()} series=${series} />
    </section>`;
}

// Splits the time of recent calls into own work, cold starts, queueing, and calls of other functions.
function TimeBreakdown({ fn }) {
  const totalMs = sum(Object.values(fn.spent));
  const parts = Object.entries(fn.spent).filter(([, ms]) => ms / totalMs >= 0.01).sort((a, b) => b[1] - a[1]);
  if (parts.every(([name]) => name === "")) return null;
  const isCause = (name) => fn.troubles.some((condition) => condition.kind === "slow" && condition.cause === name);
  const text = (name) => new Map([["", "Own work"], [QUEUE, "Waiting for a replica"], [START, "Cold starts"]]).get(name) ?? html`<a href="#/function/${name}">${name}</a>`;
  const kind = (name) => (name === "" ? "own" : name === QUEUE ? "queue" : name === START ? "starting" : isCause(name) ? "blamed" : "other");
  return html`
    <section class="spent">
      <h2>Time breakdown <small>last 5 minutes</small></h2>
      <div class="parts" aria-hidden="true">${parts.map(([name, ms]) => html`<i class=${kind(name)} style=${{ flexGrow: ms / totalMs }}></i>`)}</div>
      <ul>${parts.map(([name, ms]) => html`<li><i class="key ${kind(name)}"></i>${text(name)} <b>${percent(ms / totalMs)}</b></li>`)}
        ${parts[0][0] === START && html`<li class="soft"><code>${fn.adopted ? "funker.scale.min=1" : "--min 1"}</code> keeps one replica awake</li>`}</ul>
    </section>`;
}
