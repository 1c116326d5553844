// Calls that belong together, on one time scale: waiting is hatched, and where the error or the delay
// began has a color.
import { duration } from "../format.js";
import { html } from "../html.js";

// Share of the whole time from which what took longest is pointed out.
const MUCH = 0.4;

// The calls in the order in which they are shown, each with its depth and its own share of time.
function tree(calls) {
  const ids = new Set(calls.map((call) => call.id));
  const below = Map.groupBy([...calls].sort((a, b) => a.began - b.began), (call) => (ids.has(call.parent) ? call.parent : ""));
  const walk = (parent, depth) => (below.get(parent) ?? []).flatMap((call) => {
    const children = below.get(call.id) ?? [];
    const own = call.took_ms - call.queue_ms - children.reduce((sum, child) => sum + child.took_ms, 0);
    return [{ ...call, depth, own: Math.max(0, own) }, ...walk(call.id, depth + 1)];
  });
  return walk("", 0);
}

// Whether the call has mostly waited for its sleeping function.
const isCold = (call) => call.cold_ms > call.queue_ms / 2;

export function Timeline({ calls, id }) {
  const rows = tree(calls);
  const from = Math.min(...rows.map((row) => row.began));
  const whole = Math.max(...rows.map((row) => (row.began - from) * 1000 + row.took_ms), 1);
  // What took longest: a function's own work, or its wait for a replica.
  const worst = rows.flatMap((row) => [{ row, ms: row.own }, { row, ms: row.queue_ms, isWait: true }]).reduce((a, b) => (b.ms > a.ms ? b : a));
  const broken = rows.filter((row) => row.outcome !== "ok");
  const origin = broken.findLast((row) => !broken.some((each) => each.parent === row.id));
  const isBlamed = !origin && (worst.row.depth > 0 || worst.isWait) && worst.ms / whole >= MUCH;
  const cold = rows.find(isCold);
  const ticks = scale(whole);
  const left = (ms) => `${(100 * ms) / whole}%`;
  const kind = (row) => {
    if (row === origin) return "failed";
    if (row.outcome !== "ok") return "passed-on";
    return isBlamed && row === worst.row && !worst.isWait ? "blamed" : "";
  };
  return html`
    <section class="timeline" aria-label="Timeline">
      <div class="ticks" aria-hidden="true"><div>${ticks.map((ms) => html`<span style=${{ left: left(ms) }}>${ms ? duration(ms) : "0"}</span>`)}</div></div>
      <ol>
        ${rows.map((row) => {
          const start = (row.began - from) * 1000;
          const isMuch = isBlamed && row === worst.row && worst.isWait;
          return html`
            <li key=${row.id}>
              <a href="#/call/${row.id}" aria-current=${row.id === id ? "true" : undefined}>
                <span class="name" style=${{ paddingLeft: `${row.depth * 16}px` }}>${row.function}</span>
                <span class="lane" aria-hidden="true">
                  ${ticks.map((ms) => html`<i class="tick" style=${{ left: left(ms) }}></i>`)}
                  ${row.queue_ms > 0 && html`<i class="wait ${isMuch ? "much" : ""}" title="${isCold(row) ? "Starting" : "Waited for a replica"} ${duration(row.queue_ms)}" style=${{ left: left(start), width: left(row.queue_ms) }}></i>`}
                  <i class="run ${kind(row)}" style=${{ left: left(start + row.queue_ms), width: left(row.took_ms - row.queue_ms) }}></i>
                </span>
                <span class="took">${duration(row.took_ms)}</span>
              </a>
            </li>`;
        })}
      </ol>
      <p class="legend soft">
        ${cold && html`<span><i class="key queue"></i>Starting ${cold.function} took ${duration(cold.cold_ms)}. <code>--min 1</code> keeps one replica awake</span>`}
        ${rows.some((row) => !isCold(row) && row.queue_ms / whole > 0.01) && html`<span><i class="key queue"></i>waited for a replica</span>`}
        ${origin && broken.length > 1 && html`<span><i class="key failed"></i>the error began in <a href="#/call/${origin.id}">${origin.function}</a></span>`}
        ${isBlamed && !(worst.isWait && isCold(worst.row)) && html`<span><i class="key blamed"></i><a href="#/function/${worst.row.function}">${worst.row.function}</a> ${worst.isWait ? "had no free replica" : "itself worked"} for ${duration(worst.ms)} of ${duration(whole)}</span>`}
      </p>
    </section>`;
}

// Round times for three to six lines.
function scale(whole) {
  const rough = whole / 5, power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((each) => each * power >= rough) * power;
  return Array.from({ length: Math.floor(whole / step) + 1 }, (_, n) => n * step);
}
