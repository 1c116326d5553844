// The view of one call: the timeline of its call tree, its input, its result or error, and its logs.
import { useQuery } from "../api.js";
import { clock } from "../clock.js";
import { Copy } from "../components/copy.js";
import { bytes, duration, pretty } from "../format.js";
import { html } from "../html.js";
import { Placeholder } from "../components/loading.js";
import { LogText } from "../components/log-text.js";
import { RequestLogs } from "../components/request-logs.js";
import { Timeline } from "../components/timeline.js";

// Recorded inputs and results are truncated to this size.
const MAX_SAMPLE_BYTES = 4096;
// A finished call doesn't change, but its page has to notice an outage and the recovery.
const POLL_INTERVAL_S = 5;

export function CallPage({ id, me }) {
  if (/^[0-9a-f]{4,32}$/.test(id)) return html`<${Call} key=${id} id=${id} me=${me} />`;
  return html`<${Placeholder} title="Call" error=${{ message: `“${id}” isn’t the id of a call`, hint: "The link may be truncated." }} />`;
}

function Call({ id, me }) {
  const { value: call, error } = useQuery("page", { do: "call", id }, POLL_INTERVAL_S);
  if (!call) return html`<${Placeholder} title="Call" error=${error} />`;
  const isError = call.outcome !== "ok", sample = call.contents ?? {};
  const job = call.source?.split(":")[1];
  const input = sample.input || sample.query || "", unavailableText = me.may.fleet ? NOT_RECORDED : HIDDEN;
  // A web app gets requests directly from the gateway, so only their metadata is recorded.
  const isProxied = call.is_adopted || (call.method && call.replica && call.cpu_us == null && !call.contents && !call.output);
  return html`
    <div class="head">
      <div>
        <h1><a href="#/function/${call.function}">${call.function}</a> ${isError ? "failed after" : call.status >= 400 ? `responded with ${call.status} in` : "succeeded in"} ${duration(call.took_ms)}</h1>
        ${call.method && html`<p class="request"><b class="status ${call.status >= 500 ? "failing" : ""}">${call.status ?? "–"}</b> <code>${call.method} ${call.path}</code></p>`}
        <p class="soft">${details(call).filter(Boolean).join(" · ")}${job && me.may.jobs && html` · <a href="#/job/${job}">its job</a>`} · <${Copy} text=${call.id} /></p>
      </div>
      ${isRepeatable(call) && html`<a class="button" href="#/function/${call.function}?${new URLSearchParams({ body: sample.input, type: sample.input_type, query: sample.query })}">Call it again</a>`}
    </div>
    <${Timeline} calls=${call.tree} id=${call.id} />
    ${isProxied ? html`<${ProxiedRequest} call=${call} me=${me} />` : html`<div class="halves">
      <${TextSection} title="Input" text=${pretty(input)} size=${call.body_size}
        none=${call.contents ? (sample.input === null ? "The input is binary." : "No input.") : unavailableText} />
      ${isError
        ? html`<${TextSection} title="Error" text=${(sample.traceback || `${call.message || call.outcome}\n${call.frames ?? ""}`).trim()} bad />`
        : html`<${TextSection} title="Result" text=${pretty(sample.answer ?? "")} size=${call.answer_size}
            none=${call.contents ? (sample.answer === null ? "The result is binary." : "The result was empty or streamed.") : "The result isn’t available either."} />`}
      <${TextSection} title="Logs" text=${call.output} none="No logs." wide />
    </div>`}`;
}

function ProxiedRequest({ call, me }) {
  const hasError = !["ok", "server_error"].includes(call.outcome);
  return html`
    <div class="halves">
      ${hasError && html`<${TextSection} title="Error" text=${call.message || call.outcome} bad wide />`}
      ${me.may.fleet ? html`<${RequestLogs} call=${call} />` : html`<${TextSection} title="Logs" none=${HIDDEN} wide />`}
    </div>`;
}

const NOT_RECORDED = html`Not recorded. <code>funker deploy --record</code> records the first 4 kB of a function’s inputs and results, for keys that may use <code>funker.fleet</code>.`;
const HIDDEN = html`Only keys that may use <code>funker.fleet</code> see it.`;

// Whether the record has the call's whole input. The gateway would drop the types that Python sends beside its JSON.
function isRepeatable({ contents: sample, body_size }) {
  const isWhole = sample?.input != null && new Blob([sample.input]).size === (body_size ?? 0) && sample.query.length < MAX_SAMPLE_BYTES;
  return isWhole && !sample.input_type.includes("funker-types=");
}

function details(call) {
  const source = (call.source ?? "call").split(":")[0];
  const by = { http: "over HTTP", mcp: `by a model over MCP, with the key ${call.caller}`, call: call.caller && `by ${call.caller}` }[source] ?? `by ${source === "event" ? "an" : "a"} ${source}`;
  return [clock(call.at - call.took_ms / 1000), by, call.attempt > 1 && `attempt ${call.attempt}`, call.replica && `on ${call.replica}`,
    call.cpu_us != null && `${duration(call.cpu_us / 1000)} of CPU time`, call.memory && bytes(call.memory)];
}

export function TextSection({ title, text, none, size, bad, wide }) {
  return html`
    <section class=${wide ? "wide" : ""}>
      <h2>${title} ${text && size > MAX_SAMPLE_BYTES && html`<small>the first 4 kB of ${bytes(size)}</small>`}</h2>
      ${text ? html`<pre class=${bad ? "error" : ""} tabindex="0"><${LogText} text=${text} /></pre>` : html`<p class="empty">${none}</p>`}
    </section>`;
}
