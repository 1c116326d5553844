// One job: what it got, what it has done and waits for, and why it failed.
import { useState } from "preact/hooks";
import { ask, useAnswer } from "../api.js";
import { Text } from "./call.js";
import { clock } from "../clock.js";
import { Confirm } from "../components/confirm.js";
import { Copy } from "../components/copy.js";
import { asJson, duration, json, pretty, seconds } from "../format.js";
import { html } from "../html.js";
import { Change, hasFailed, SOURCES, stateOf } from "./jobs.js";
import { NothingYet } from "../components/loading.js";

export function JobPage({ id }) {
  const { value: it, error, reload: reloadJob } = useAnswer("jobs", { do: "inspect", id }, 2);
  const { value: steps, reload: reloadSteps } = useAnswer("jobs", { do: "steps", id }, 2);
  if (!it) return html`<${NothingYet} title="Job" error=${error} />`;
  const reload = () => Promise.all([reloadJob(), reloadSteps()]);
  const facts = [clock(seconds(it.created_at)), SOURCES[it.source.split(":")[0]], it.idempotency_key && `key ${it.idempotency_key}`, it.share && `concurrency key ${it.share}`];
  const { message = "", traceback = "" } = it.failure ?? {};
  return html`
    <div class="head">
      <div>
        <h1>A job of <a href="#/function/${it.function}">${it.function}</a>: ${stateOf(it)}</h1>
        <p class="soft">${facts.filter(Boolean).join(" · ")} · <${Copy} text=${it.id} /></p>
      </div>
      <${Change} it=${it} reload=${reload} />
    </div>
    ${steps?.length > 0 && html`
      <section>
        <h2>Steps</h2>
        <ol class="lines steps">${steps.map((step) => html`<${Step} key=${step.name} step=${step} job=${it} reload=${reload} />`)}</ol>
      </section>`}
    <div class="halves">
      <${Text} title="Input" text=${shown(it.input)} none="No input, or none that is text." />
      ${it.failure
        ? html`<${Text} title="Error" text=${traceback.includes(message) ? traceback.trim() : `${message}\n\n${traceback}`.trim()} bad />`
        : html`<${Text} title="Answer" text=${shown(it)} none=${it.state === "done" ? "No answer, or none that is text." : "There is none yet."} />`}
    </div>
    ${it.calls.length > 0 && html`
      <section>
        <h2>Attempts</h2>
        <p class="runs">${it.calls.map((call) => html`<a class="button" href="#/call/${call.id}">Attempt ${call.attempt}</a>`)}</p>
      </section>`}`;
}

// A JSON `value`, or a `body` in base64.
function shown({ value, body }) {
  if (value !== undefined) return pretty(json(value));
  const text = new TextDecoder().decode(Uint8Array.from(atob(body ?? ""), (letter) => letter.charCodeAt(0)));
  return /[\0\ufffd]/.test(text) ? "" : text;
}

function Step({ step, job, reload }) {
  const [typed, setTyped] = useState("true");
  const { name, kind, state, failure, until, begun_at, ended_at } = step;
  const isUnknown = state === "running" && hasFailed(job), isOver = job.state === "done" || job.state === "cancelled";
  const isOpen = isUnknown || (state === "waiting" && kind === "wait" && !isOver);
  const word = isUnknown ? "may have run" : { dead: "failed", waiting: kind === "sleep" ? "sleeps" : "waits" }[state] ?? state;
  const said = failure?.message ?? (state === "waiting" ? `until ${clock(seconds(until), { isBrief: true })}` : step.value === null ? "" : shown(step));
  const act = () => ask("jobs", { do: "answer", id: job.id, name, body: base64(asJson(typed)) }).then(reload);
  return html`
    <li>
      <b>${name}</b>
      <span class=${isUnknown || state === "dead" ? "bad" : "soft"}>${word}</span>
      <span class="said" title=${said}>${said}</span>
      ${isOpen ? html`
        <span class="confirm">
          <input aria-label="Signal value for ${name}, as JSON or text" value=${typed} onInput=${(event) => setTyped(event.target.value)} />
          <${Confirm} main text="Signal" sure="Only the first signal counts." act=${act} />
        </span>`
        : html`<span class="soft">${ended_at && kind && duration(1000 * (seconds(ended_at) - seconds(begun_at)))}</span>`}
    </li>`;
}

// As bytes, long numbers stay as they were typed.
const base64 = (text) => btoa(String.fromCharCode(...new TextEncoder().encode(text)));
