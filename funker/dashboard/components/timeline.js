// A waterfall chart of a call tree. Queue time is hatched, and the origin of an error or the
// bottleneck is highlighted.
import { duration } from "../format.js";
import { html } from "../html.js";

// The longest span is highlighted as the bottleneck if it takes at least this fraction of the total.
const BOTTLENECK_FRACTION = 0.4;

// Returns the calls in depth-first order, each with its depth and its self time (`own`).
function tree(calls) {
  const ids = new Set(calls.map((call) => call.id));
  const byParent = Map.groupBy([...calls].sort((a, b) => a.began - b.began), (call) => (ids.has(call.parent) ? call.parent : ""));
  const walk = (parent, depth) => (byParent.get(parent) ?? []).flatMap((call) => {
    const children = byParent.get(call.id) ?? [];
    const ownMs = call.took_ms - call.queue_ms - children.reduce((sum, child) => sum + child.took_ms, 0);
    return [{ ...call, depth, own: Math.max(0, ownMs) }, ...walk(call.id, depth + 1)];
  });
  return walk("", 0);
}

// Whether most of the call's queue time was a cold start.
const isCold = (call) => call.cold_ms > call.queue_ms / 2;

export function Timeline({ calls, id }) {
  const rows = tree(calls);
  const from = Math.min(...rows.map((row) => row.began));
  const totalMs = Math.max(...rows.map((row) => (row.began - from) * 1000 + row.took_ms), 1);
  // The longest span: either a call's self time or its queue time.
  const worst = rows.flatMap((row) => [{ row, ms: row.own }, { row, ms: row.queue_ms, isWait: true }]).reduce((a, b) => (b.ms > a.ms ? b : a));
  const failedRows = rows.filter((row) => row.outcome !== "ok");
  const origin = failedRows.findLast((row) => !failedRows.some((other) => other.parent === row.id));
  const hasBottleneck = !origin && (worst.row.depth > 0 || worst.isWait) && worst.ms / totalMs >= BOTTLENECK_FRACTION;
  const cold = rows.find(isCold);
  const ticks = scale(totalMs);
  const left = (ms) => `${(100 * ms) / totalMs}%`;
  const kind = (row) => {
    if (row === origin) return "failed";
    if (row.outcome !== "ok") return "passed-on";
    return hasBottleneck && row === worst.row && !worst.isWait ? "blamed" : "";
  };
  return html`
    <section class="timeline" aria-label="Timeline">
      <div class="ticks" aria-hidden="true"><div>${ticks.map((ms) => html`<span style=${{ left: left(ms) }}>${ms ? duration(ms) : "0"}</span>`)}</div></div>
      <ol>
        ${rows.map((row) => {
          const start = (row.began - from) * 1000;
          const isBottleneck = hasBottleneck && row === worst.row && worst.isWait;
          return html`
            <li key=${row.id}>
              <a href="#/call/${row.id}" aria-current=${row.id === id ? "true" : undefined}>
                <span class="name" style=${{ paddingLeft: `${row.depth * 16}px` }}>${row.function}</span>
                <span class="lane" aria-hidden="true">
                  ${ticks.map((ms) => html`<i class="tick" style=${{ left: left(ms) }}></i>`)}
                  ${row.queue_ms > 0 && html`<i class="wait ${isBottleneck ? "much" : ""}" title="${isCold(row) ? "Cold start" : "Waited for a replica"} ${duration(row.queue_ms)}" style=${{ left: left(start), width: left(row.queue_ms) }}></i>`}
                  <i class="run ${kind(row)}" style=${{ left: left(start + row.queue_ms), width: left(row.took_ms - row.queue_ms) }}></i>
                </span>
                <span class="took">${duration(row.took_ms)}</span>
              </a>
            </li>`;
        })}
      </ol>
      <p class="legend soft">
        ${cold && html`<span><i class="key queue"></i>Cold start of ${cold.function} took ${duration(cold.cold_ms)}. <code>--min 1</code> keeps one replica awake</span>`}
        ${rows.some((row) => !isCold(row) && row.queue_ms / totalMs > 0.01) && html`<span><i class="key queue"></i>waited for a replica</span>`}
        ${origin && failedRows.length > 1 && html`<span><i class="key failed"></i>the error originated in <a href="#/call/${origin.id}">${origin.function}</a></span>`}
        ${hasBottleneck && !(worst.isWait && isCold(worst.row)) && html`<span><i class="key blamed"></i><a href="#/function/${worst.row.function}">${worst.row.function}</a> ${worst.isWait ? "had no free replica" : "ran its own code"} for ${duration(worst.ms)} of ${duration(totalMs)}</span>`}
      </p>
    </section>`;
}

// Returns three to six ticks at round times.
function scale(totalMs) {
  const rough = totalMs / 5, power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  return Array.from({ length: Math.floor(totalMs / step) + 1 }, (_, n) => n * step);
}
