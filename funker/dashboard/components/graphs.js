// What a function did over time, and where the time of its calls went.
import { useState } from "preact/hooks";
import { Chart } from "./chart.js";
import { Choice } from "./toggle-group.js";
import { clock } from "../clock.js";
import { about, duration, percent, rate } from "../format.js";
import { html } from "../html.js";
import { choose } from "../router.js";

const WINDOWS = [["1h", "1 hour"], ["6h", "6 hours"], ["1d", "1 day"], ["7d", "7 days"]];
export const MINUTES = new Map([["1h", 60], ["6h", 360], ["1d", 1440], ["7d", 10080]]);
const START = "+start";
const QUEUE = "+queue";

export function Graphs({ it, last }) {
  const [place, setPlace] = useState(null);
  const { first, step_s, calls, errors, median_ms, p95_ms } = it.minutes;
  const at = calls.map((_, n) => first + n * step_s);
  const marks = (it.versions ?? []).map((each) => ({ at: each.at, text: `v${each.number}` }));
  const isNow = place == null || place >= at.length;
  const when = isNow ? "now" : clock(at[place], { isBrief: true });
  const figures = isNow
    ? { calls: `${rate(it.rate)}/s`, failed: percent(it.calls ? it.errors / it.calls : null), ...(it.errors < it.calls && { median: it.median_ms, p95: it.p95_ms }) }
    : { calls: `${rate(calls[place] / step_s)}/s`, failed: percent(calls[place] ? errors[place] / calls[place] : null), median: median_ms[place], p95: p95_ms[place] };
  const onMark = (from, to) => choose({ from: at[from], to: at[to] + step_s, rows: 0 });
  // A point stands in the middle of its time, or the times would rise before the version to blame.
  const shared = { at: at.map((start) => start + step_s / 2), marks, onPlace: setPlace, onMark };
  const none = html`<p class="empty">${calls.some(Boolean) ? "No call was answered in this time." : "No calls in this time. Calls show here when their minute is over."}</p>`;
  return html`
    <div class="graphs">
      <${Choice} label="How far back" choices=${WINDOWS} value=${last} choose=${(last) => choose({ last })} />
      <section>
        <h2>Calls <small>${when}</small></h2>
        <dl class="figures">
          <div><dt><i class="key bar-calls"></i>Calls</dt><dd>${figures.calls}</dd></div>
          <div><dt><i class="key bar-errors"></i>Failed</dt><dd>${figures.failed}</dd></div>
        </dl>
        ${!calls.some(Boolean) ? none : html`<${Chart} ...${shared} key="calls-${last}" label="Calls, and those that failed" format=${(n) => n.toLocaleString()}
          series=${[{ values: calls, color: "fill", kind: "bars" }, { values: errors, color: "bad-fill", kind: "bars" }]} />`}
      </section>
      <section>
        <h2>Time to answer <small>${when}</small></h2>
        <dl class="figures">
          <div><dt><i class="key line-median"></i>Median</dt><dd>${about(figures.median)}</dd></div>
          <div><dt><i class="key line-p95"></i>95 %</dt><dd>${about(figures.p95)}</dd></div>
        </dl>
        ${median_ms.every((ms) => ms == null) ? calls.some(Boolean) && none : html`<${Chart} ...${shared} key="times-${last}" label="Time within which half and 95 % of the calls were answered"
          format=${(ms) => (ms ? duration(ms) : "0")}
          series=${[{ values: p95_ms, color: "fill-strong", kind: "line" }, { values: median_ms, color: "ink", kind: "line" }]} />`}
      </section>
    </div>
    <${Spent} it=${it} />`;
}

// Where the time of the last calls went: own work, starting, waiting for a replica, other functions.
function Spent({ it }) {
  const all = Object.values(it.spent).reduce((sum, ms) => sum + ms, 0);
  const parts = Object.entries(it.spent).filter(([, ms]) => ms / all >= 0.01).sort((a, b) => b[1] - a[1]);
  if (parts.every(([name]) => name === "")) return null;
  const isBlamed = (name) => it.troubles.some((each) => each.kind === "slow" && each.cause === name);
  const text = (name) => new Map([["", "Its own work"], [QUEUE, "Waiting for a replica"], [START, "Starting"]]).get(name) ?? html`<a href="#/function/${name}">${name}</a>`;
  const kind = (name) => (name === "" ? "own" : name === QUEUE ? "queue" : name === START ? "starting" : isBlamed(name) ? "blamed" : "other");
  return html`
    <section class="spent">
      <h2>Where the time goes <small>last 5 minutes</small></h2>
      <div class="parts" aria-hidden="true">${parts.map(([name, ms]) => html`<i class=${kind(name)} style=${{ flexGrow: ms / all }}></i>`)}</div>
      <ul>${parts.map(([name, ms]) => html`<li><i class="key ${kind(name)}"></i>${text(name)} <b>${percent(ms / all)}</b></li>`)}
        ${parts[0][0] === START && html`<li class="soft"><code>--min 1</code> keeps one replica awake</li>`}</ul>
    </section>`;
}
