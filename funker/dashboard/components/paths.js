// The paths with the most errors and the highest latency. Selecting one filters the list of calls.
import { count, duration } from "../format.js";
import { html } from "../html.js";
import { setParams } from "../router.js";

const MAX_ROWS = 5;

export function Paths({ fn, query }) {
  const { failing, slowest } = fn.paths;
  // With a single path, the graphs already say everything.
  if (new Set([...failing, ...slowest].map((path) => path.endpoint)).size < 2 && !failing.length) return null;
  const selected = query.get("path");
  return html`
    <div class="halves">
      <${PathList} title="Most failing paths" paths=${failing} calls="failed" selected=${selected} none="No errors in this time range."
        score=${(path) => path.errors} format=${(path) => count(path.errors, "error")} />
      <${PathList} title="Slowest paths" note="mean latency" paths=${slowest} calls="slowest" selected=${selected} none="No path takes a millisecond."
        score=${(path) => path.mean_ms} format=${(path) => duration(path.mean_ms)} />
    </div>`;
}

function PathList({ title, note, paths, calls, selected, none, score, format }) {
  const highest = Math.max(...paths.map(score), 1);
  return html`
    <section>
      <h2>${title} ${note && html`<small>${note}</small>`}</h2>
      ${paths.length === 0 && html`<p class="empty">${none}</p>`}
      <ul class="paths">${paths.slice(0, MAX_ROWS).map((path) => html`
        <li key=${path.endpoint}>
          <button class="plain" aria-pressed=${path.endpoint === selected} onClick=${() => setParams({ path: path.endpoint, calls, rows: 0 })}>
            <code class="truncate" title=${path.endpoint}>${path.endpoint}</code>
            <span class="track" aria-hidden="true"><i class=${calls === "failed" ? "failed" : ""} style=${{ width: `${(100 * score(path)) / highest}%` }}></i></span>
            <span class="took">${format(path)}</span>
          </button>
        </li>`)}
      </ul>
    </section>`;
}
