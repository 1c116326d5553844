// The view of one job: its steps, its input, its result or error, and its attempts.
import { useState } from "preact/hooks";
import { callBuiltin, useQuery } from "../api.js";
import { TextSection } from "./call.js";
import { clock } from "../clock.js";
import { Confirm } from "../components/confirm.js";
import { Copy } from "../components/copy.js";
import { asJson, duration, json, pretty, seconds } from "../format.js";
import { html } from "../html.js";
import { JobAction, hasFailed, SOURCES, stateOf } from "./jobs.js";
import { Placeholder } from "../components/loading.js";

export function JobPage({ id }) {
  const { value: job, error, reload: reloadJob } = useQuery("jobs", { do: "inspect", id }, 2);
  const { value: steps, reload: reloadSteps } = useQuery("jobs", { do: "steps", id }, 2);
  if (!job) return html`<${Placeholder} title="Job" error=${error} />`;
  const reload = () => Promise.all([reloadJob(), reloadSteps()]);
  if (job.group) return html`<${GroupPage} job=${job} reload=${reloadJob} />`;
  const isDelayed = job.state === "waiting" && seconds(job.due_at) > Date.now() / 1000;
  const details = [clock(seconds(job.created_at)), isDelayed && `due ${clock(seconds(job.due_at))}`, SOURCES[job.source.split(":")[0]], job.idempotency_key && `key ${job.idempotency_key}`, job.share && `concurrency key ${job.share}`];
  const { message = "", traceback = "" } = job.failure ?? {};
  return html`
    <div class="head">
      <div>
        <h1>A job of <a href="#/function/${job.function}">${job.function}</a>: ${stateOf(job)}</h1>
        <p class="soft">${details.filter(Boolean).join(" · ")} · <${Copy} text=${job.id} /></p>
      </div>
      <${JobAction} job=${job} reload=${reload} />
    </div>
    ${steps?.length > 0 && html`
      <section>
        <h2>Steps</h2>
        <ol class="lines steps">${steps.map((step) => html`<${Step} key=${step.name} step=${step} job=${job} reload=${reload} />`)}</ol>
      </section>`}
    <div class="halves">
      <${TextSection} title="Input" text=${displayText(job.input)} none="The input is empty or binary." />
      ${job.failure
        ? html`<${TextSection} title="Error" text=${traceback.includes(message) ? traceback.trim() : `${message}\n\n${traceback}`.trim()} bad />`
        : html`<${TextSection} title="Result" text=${displayText(job)} none=${job.state === "done" ? "The result is empty or binary." : job.state === "cancelled" ? "None: the job was cancelled." : "No result yet."} />`}
    </div>
    ${job.failure && displayText(job) && html`<${TextSection} title="Response" text=${displayText(job)} />`}
    ${job.calls.length > 0 && html`
      <section>
        <h2>Attempts</h2>
        <p class="runs">${job.calls.map((call) => html`<a class="button" href="#/call/${call.id}">Attempt ${call.attempt}</a>`)}</p>
      </section>`}`;
}

function GroupPage({ job, reload }) {
  return html`
    <div class="head">
      <div>
        <h1>A group of <a href="#/function/${job.function}">${job.function}</a>: ${stateOf(job)}</h1>
        <p class="soft">${clock(seconds(job.created_at))} · <${Copy} text=${job.id} /></p>
      </div>
      <${JobAction} job=${job} reload=${reload} />
    </div>
    ${job.group.dead > 0 && html`<p><a href="#/jobs?${new URLSearchParams({ function: job.function, state: "dead" })}">The failed jobs of ${job.function}</a></p>`}`;
}

// Returns a JSON `value` or a base64 `body` as text, or "" if it is binary.
function displayText({ value, body }) {
  if (value !== undefined) return pretty(json(value));
  const text = new TextDecoder().decode(Uint8Array.from(atob(body ?? ""), (letter) => letter.charCodeAt(0)));
  return /[\0\ufffd]/.test(text) ? "" : text;
}

function Step({ step, job, reload }) {
  const [typed, setTyped] = useState("true");
  const { name, kind, state, failure, until, begun_at, ended_at } = step;
  const isUnknown = state === "running" && hasFailed(job), isJobFinished = job.state === "done" || job.state === "cancelled";
  const acceptsSignal = isUnknown || (state === "waiting" && kind === "wait" && !isJobFinished);
  const label = failure?.has_run ? "has run" : step.may_have_run ? "may have run" : step.may_be_unread ? "may be unread" : { dead: "failed", waiting: kind === "sleep" ? "sleeping" : "waiting" }[state] ?? state;
  const detail = failure?.message ?? step.omitted ?? (state === "waiting" && until ? `until ${clock(seconds(until), { isBrief: true })}` : step.value === null ? "" : displayText(step));
  const shown = `${asJson(typed).trim()[0] === '"' ? "the text " : ""}${asJson(typed)}`;
  const action = async () => {
    const { is_new } = await callBuiltin("jobs", { do: isUnknown ? "record" : "answer", id: job.id, name, body: base64(asJson(typed)) });
    if (!is_new) throw new Error("Ignored, because another value came first");
    await reload();
  };
  return html`
    <li>
      <b>${name}</b>
      <span class=${isUnknown || step.may_have_run || state === "dead" ? "bad" : "soft"}>${label}</span>
      <span class="truncate" title=${detail}>${detail}</span>
      ${acceptsSignal ? html`
        <span class="confirm">
          <input aria-label="${isUnknown ? "Result" : "Signal value"} for ${name}, as JSON or text" value=${typed} onInput=${(event) => setTyped(event.target.value)} />
          <${Confirm} main text=${isUnknown ? "Record" : "Signal"} prompt=${isUnknown ? `Record ${shown}? A retry then skips the step.` : `Send ${shown}? Only the first signal counts.`} action=${action} />
        </span>`
        : html`<span class="soft">${ended_at && kind && duration(1000 * (seconds(ended_at) - seconds(begun_at)))}</span>`}
    </li>`;
}

// Signals are sent as bytes, so that large numbers aren't rounded.
const base64 = (text) => btoa(String.fromCharCode(...new TextEncoder().encode(text)));
