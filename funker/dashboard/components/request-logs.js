// The log lines that a web app's replica wrote during a request. Servers don't say which request a line belongs to.
import { useQuery } from "../api.js";
import { clock } from "../clock.js";
import { seconds } from "../format.js";
import { html } from "../html.js";
import { LogText } from "./log-text.js";

// A request's time is that of its report, which the gateway sends up to this much later.
const REPORT_DELAY_S = 2;
// Allowance for the clocks of different nodes, and for lines that are written after the response.
const CLOCK_SKEW_S = 0.5;

export function RequestLogs({ call }) {
  const since = new Date((call.at - call.took_ms / 1000 - REPORT_DELAY_S) * 1000).toISOString();
  const before = new Date((call.at + CLOCK_SKEW_S) * 1000).toISOString();
  const { value, error } = useQuery("fleet", { do: "logs", name: call.function, adopted: true, instance: call.replica, since, before });
  const text = value?.lines.map((line) => `${line.at ? `${clock(seconds(line.at))}  ` : ""}${line.text}`).join("\n");
  return html`
    <section class="wide">
      <h2>Logs <small>of its replica at that time, so lines may belong to other requests</small></h2>
      ${text
        ? html`<pre tabindex="0"><${LogText} text=${text} /></pre>`
        : (value || error) && html`<p class="empty">${error?.message ?? "No logs from that time."}</p>`}
    </section>`;
}
