// One call: a timeline of all calls that belong to it, then what went in and came out.
import { useAnswer } from "../api.js";
import { clock } from "../clock.js";
import { Copy } from "../components/copy.js";
import { bytes, duration, pretty } from "../format.js";
import { html } from "../html.js";
import { NothingYet } from "../components/loading.js";
import { Timeline } from "../components/timeline.js";

// Bytes that are kept of an input or an answer.
const KEPT = 4096;

export function CallPage({ id, me }) {
  if (/^[0-9a-f]{4,32}$/.test(id)) return html`<${Call} key=${id} id=${id} me=${me} />`;
  return html`<${NothingYet} title="Call" error=${{ message: `“${id}” isn’t the id of a call`, hint: "Perhaps the link wasn’t copied whole." }} />`;
}

function Call({ id, me }) {
  const { value: call, error } = useAnswer("page", { do: "call", id });
  if (!call) return html`<${NothingYet} title="Call" error=${error} />`;
  const isBad = call.outcome !== "ok", known = call.contents ?? {};
  const job = call.source?.split(":")[1];
  const given = known.input || known.query || "", unknown = me.may.fleet ? NOT_KEPT : HIDDEN;
  return html`
    <div class="head">
      <div>
        <h1><a href="#/function/${call.function}">${call.function}</a> ${isBad ? "failed after" : "answered in"} ${duration(call.took_ms)}</h1>
        <p class="soft">${facts(call).filter(Boolean).join(" · ")}${job && me.may.jobs && html` · <a href="#/job/${job}">its job</a>`} · <${Copy} text=${call.id} /></p>
      </div>
      <a class="button" href="#/function/${call.function}?input=${encodeURIComponent(asJson(known))}">Call it again</a>
    </div>
    <${Timeline} calls=${call.tree} id=${call.id} />
    <div class="halves">
      <${Text} title="Input" text=${pretty(given)} size=${call.body_size}
        none=${call.contents ? (known.input === null ? "The input is no text." : "It was called without input.") : unknown} />
      ${isBad
        ? html`<${Text} title="Error" text=${(known.traceback || call.message || call.outcome).trim()} bad />`
        : html`<${Text} title="Answer" text=${pretty(known.answer ?? "")} size=${call.answer_size}
            none=${call.contents ? (known.answer === null ? "The answer is no text." : "It answered nothing, or in parts.") : "Nor is the answer known."} />`}
      <${Text} title="Output" text=${call.output} none="It printed nothing." wide />
    </div>`;
}

const NOT_KEPT = html`Not kept. <code>funker deploy --record</code> keeps the beginnings of a function’s inputs and answers, for keys that may use <code>funker.fleet</code>.`;
const HIDDEN = html`Only keys that may use <code>funker.fleet</code> see it.`;

// The input for the form. What came in a URL is JSON there.
const asJson = ({ input, query }) => input || (query ? JSON.stringify(Object.fromEntries(new URLSearchParams(query))) : "");

function facts(call) {
  const source = (call.source ?? "call").split(":")[0];
  const by = { http: "over HTTP", mcp: `by a model over MCP, with the key ${call.caller}`, call: call.caller && `by ${call.caller}` }[source] ?? `by ${source === "event" ? "an" : "a"} ${source}`;
  return [clock(call.at - call.took_ms / 1000), by, call.attempt > 1 && `attempt ${call.attempt}`,
    call.cpu_us != null && `${duration(call.cpu_us / 1000)} of computing`, call.memory && bytes(call.memory)];
}

export function Text({ title, text, none, size, bad, wide }) {
  return html`
    <section class=${wide ? "wide" : ""}>
      <h2>${title} ${text && size > KEPT && html`<small>the first 4 kB of ${bytes(size)}</small>`}</h2>
      ${text ? html`<pre class=${bad ? "error" : ""} tabindex="0">${text}</pre>` : html`<p class="empty">${none}</p>`}
    </section>`;
}
