// The view of all jobs: permanently failed jobs grouped by error, schedules, and the latest jobs.
import { useEffect, useRef } from "preact/hooks";
import { callBuiltin, useQuery } from "../api.js";
import { ToggleGroup } from "../components/toggle-group.js";
import { clock, date } from "../clock.js";
import { Confirm } from "../components/confirm.js";
import { ago, brief, count, seconds, sum, until } from "../format.js";
import { html } from "../html.js";
import { Placeholder } from "../components/loading.js";
import { setParams, intParam } from "../router.js";

const STATES = [["", "All"], ["waiting", "Waiting"], ["running", "Running"], ["done", "Done"], ["dead", "Failed"]];
const STATE_LABELS = { dead: "failed", lost: "may have run" };
export const SOURCES = { call: "submitted", event: "by an event", schedule: "by its schedule", callback: "a callback" };
const DEFAULT_ROWS = 30;
const MAX_ROWS = 1000;
// The job service groups only this many failed jobs of each state.
const MAX_GROUPED_JOBS = 1000;
// A search is expensive for the job store, so it is debounced and polled less often.
const SEARCH_DEBOUNCE_MS = 250;
const SEARCH_POLL_INTERVAL_S = 20;

export const hasFailed = ({ state }) => state === "dead" || state === "lost";
export const stateOf = (job) => job.says || (STATE_LABELS[job.state] ?? job.state);

export function JobsPage({ query, me }) {
  const [state, search, name] = ["state", "search", "function"].map((param) => query.get(param) ?? "");
  const limit = intParam(query, "rows", DEFAULT_ROWS, MAX_ROWS), typing = useRef(), searchBox = useRef();
  useEffect(() => {
    if (searchBox.current && searchBox.current !== document.activeElement) searchBox.current.value = search; // after a link or Back
  }, [search, name]);
  const type = ({ target }) => {
    clearTimeout(typing.current);
    typing.current = setTimeout(() => target.isConnected && setParams({ search: target.value, rows: 0 }), SEARCH_DEBOUNCE_MS);
  };
  const { value: counts, error, reload: recount } = useQuery("jobs", { do: "count" }, 2);
  const { value: failures, reload: regroup } = useQuery("jobs", { do: "failures" }, 4);
  const { value: schedules, reload: reschedule } = useQuery("jobs", { do: "schedules" }, 4);
  const listRequest = { do: "ls", limit, search, function: name, ...(STATES.some(([value]) => value && value === state) && { state }) };
  const { value: jobs, error: listError, reload: relist } = useQuery("jobs", listRequest, search ? SEARCH_POLL_INTERVAL_S : 2);
  if (!counts || !failures || !schedules || !jobs) return html`<${Placeholder} title="Jobs" error=${error ?? listError} />`;
  const reload = () => [recount, regroup, reschedule, relist].forEach((reloadQuery) => reloadQuery());
  const failed = counts.dead + counts.lost, grouped = sum(failures.map(({ ids }) => ids.length));
  const isPartial = grouped >= MAX_GROUPED_JOBS && grouped < failed;
  const busy = [counts.waiting && `${counts.waiting.toLocaleString()} waiting`, counts.running && `${counts.running.toLocaleString()} running`].filter(Boolean);
  return html`
    <h1>${failed ? `${count(failed, "job")} failed permanently` : me.may.fleet ? "No job has failed" : "None of your jobs has failed"}</h1>
    <p class="soft">${busy.join(", ") || "Nothing is waiting or running"}</p>
    ${failures.length > 0 && html`<ul class="failures">${failures.map((group) => html`<${Failure} key=${group.function + group.error} group=${group} isPartial=${isPartial} reload=${reload} />`)}</ul>`}
    ${isPartial && html`<p class="soft">The groups have only the latest ${count(grouped, "job")}, and omit ${count(failed - grouped, "earlier job")}. <code>funker jobs ls --state dead</code> lists all.</p>`}
    <section>
      <h2>Schedules</h2>
      ${schedules.length ? html`<ul class="lines schedules">${schedules.map((schedule) => html`<${Schedule} key=${schedule.function} schedule=${schedule} reload=${reload} />`)}</ul>`
        : html`<p class="empty">No function has a schedule. <code>funker deploy report --schedule '0 8 * * *'</code> would run one each morning.</p>`}
    </section>
    <section>
      <div class="head">
        <h2>Latest jobs${name && html` of ${name} <button class="plain clear" aria-label="Jobs of all functions" onClick=${() => setParams({ function: "", search: "" })}>×</button>`}</h2>
        <input type="search" ref=${searchBox} placeholder="Input, key or error" aria-label="Search jobs" maxlength="500" defaultValue=${search} onInput=${type} />
        <${ToggleGroup} label="Filter jobs" choices=${STATES} value=${state} onChange=${(state) => setParams({ state, rows: 0 })} />
      </div>
      ${jobs.length ? html`<ul class="lines jobs">${jobs.map((job) => html`<${Job} key=${job.id} job=${job} reload=${reload} />`)}</ul>`
        : search ? html`<p class="empty">None of the last 10,000 jobs in each state has “${search}”.</p>`
        : html`<p class="empty">No jobs. <code>funker submit NAME</code> creates one.</p>`}
      ${jobs.length >= limit && limit < MAX_ROWS && html`<button class="plain link more" onClick=${() => setParams({ rows: 2 * limit })}>Show more</button>`}
      ${jobs.length >= MAX_ROWS && html`<p class="soft">Only the newest ${MAX_ROWS} jobs are shown.</p>`}
    </section>`;
}

// The page may be seconds old, so these actions report what the job service has done.
const retry = (ids, reload) => async () => {
  const { retried, superseded, taken_over, handled, too_large = 0, may_have_run = 0 } = await callBuiltin("jobs", { do: "retry", ids, bulk: ids.length > 1 });
  await reload();
  const skipped = too_large + may_have_run;
  if (skipped) return `Skipped ${count(skipped, "job")} that may have run. Retry each on its own page`;
  if (handled) return `Skipped ${count(handled, "job")} whose failure the parent has handled`;
  if (taken_over) return "Retrying with your permissions, because its key is gone";
  return retried ? "Retrying" : superseded ? "Superseded by a later job" : "Already retried";
};

const cancel = (id, reload) => async () => {
  const { state, ended_at, says, group } = await callBuiltin("jobs", { do: "cancel", id });
  await reload();
  if (state === "cancelled") return says && !group ? "Cancelled, but it may still run" : "Cancelled";
  return ended_at ? "It had already ended" : "It hasn’t stopped yet";
};

function Failure({ group, isPartial, reload }) {
  const { ids, error } = group, number = ids.length;
  // The jobs of a group may differ in numbers, except in the status of their response.
  const search = /^(client|server)_error: /.test(error) ? error : error.replace(/\S*\d\S*/g, "");
  const similar = new URLSearchParams({ function: group.function, search: search.slice(0, 200) });
  return html`
    <li class="problem bad">
      <div>
        <p class="message">${group.function}: ${error || "unknown error"}</p>
        <p><a href=${number > 1 ? `#/jobs?${similar}` : `#/job/${ids[0]}`}>${isPartial && "At least "}${count(number, "job")}</a>, the last ${ago(seconds(group.latest))}</p>
      </div>
      <a class="button" href="#/function/${group.function}">View ${group.function}</a>
      <${Confirm} text=${number > 1 ? `Retry ${isPartial ? "these" : "all"} ${number.toLocaleString()}` : "Retry"} confirmText="Retry"
        prompt="Run ${count(number, "job")} again?" action=${retry(ids, reload)} />
    </li>`;
}

function Schedule({ schedule, reload }) {
  const lastRunFailed = hasFailed({ state: schedule.last_state }), next = seconds(schedule.next_at), at = seconds(schedule.last_at);
  const last = schedule.last_state === "waiting" || (schedule.says && schedule.last_state === "running") ? `a run has been waiting since ${clock(at, { isBrief: true })}` : `last run ${ago(at)}${lastRunFailed ? " failed" : ""}`;
  return html`
    <li>
      <a href="#/function/${schedule.function}">${schedule.function}</a>
      <code>${schedule.schedule}</code>
      ${schedule.says ? html`<a class="slow" href="#/function/${schedule.function}">${schedule.says}</a>`
        : html`<span>${!schedule.next_at ? "never again" : next < Date.now() / 1000 + 60 ? `runs ${until(next)}` : `next ${date(next)}`}</span>`}
      <span class=${lastRunFailed ? "bad" : "soft"}>${schedule.last_id ? html`<a href="#/job/${schedule.last_id}">${last}</a>` : "hasn’t run yet"}</span>
      ${schedule.may_run && html`<${Confirm} text="Run now" prompt="Run ${schedule.function} now?" done="Submitted" action=${() => callBuiltin("jobs", { do: "submit", function: schedule.function, manual_run: true }).then(reload)} />`}
    </li>`;
}

function Job({ job, reload }) {
  const at = seconds(job.ended_at ?? job.created_at), input = job.group ? `a group of ${count(job.group.size, "job")}` : brief(job.brief) || SOURCES[job.source.split(":")[0]];
  return html`
    <li>
      <a href="#/function/${job.function}">${job.function}</a>
      <span class="truncate ${hasFailed(job) ? "bad" : job.is_blocked ? "slow" : "soft"}">${stateOf(job)}</span>
      <span class="truncate"><a href="#/job/${job.id}">${input}<span class="soft">${job.error && ` · ${job.error.replace(/^function_error: /, "")}`}</span></a></span>
      <time title=${clock(at)}>${ago(at)}</time>
      ${job.awaits ? html`<a class="signal" href="#/job/${job.id}">Signal</a>` : html`<${JobAction} plain job=${job} reload=${reload} />`}
    </li>`;
}

// The button that retries a failed job, or cancels an unfinished one.
export function JobAction({ job, reload, plain }) {
  if (hasFailed(job)) return html`<${Confirm} plain=${plain} text="Retry" prompt=${job.group ? "Run its failed jobs again?" : "Run it again?"} action=${retry([job.id], reload)} />`;
  if (job.ended_at) return html`<span></span>`;
  return html`<${Confirm} plain=${plain} text="Cancel" confirmText="Cancel it" prompt=${job.group ? "Cancel all its jobs?" : "Cancel this job?"} action=${cancel(job.id, reload)} />`;
}
