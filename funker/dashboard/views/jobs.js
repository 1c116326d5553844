// Work for later: what has failed for good, what runs at set times, and the latest jobs.
import { useRef } from "preact/hooks";
import { ask, useAnswer } from "../api.js";
import { Choice } from "../components/toggle-group.js";
import { clock, date } from "../clock.js";
import { Confirm } from "../components/confirm.js";
import { ago, brief, count, seconds, until } from "../format.js";
import { html } from "../html.js";
import { NothingYet } from "../components/loading.js";
import { choose, numberIn } from "../router.js";

const STATES = [["", "All"], ["waiting", "Waiting"], ["running", "Running"], ["done", "Done"], ["dead", "Failed"]];
const WORDS = { dead: "failed", lost: "may have run" };
export const SOURCES = { call: "submitted", event: "by an event", schedule: "by its schedule", callback: "a callback" };
const LIMIT = 30, MOST = 1000;
// A search keeps the store busy, so it waits for a pause in typing, and is repeated rarely.
const TYPED_MS = 250, SEARCH_S = 20;

export const hasFailed = ({ state }) => state === "dead" || state === "lost";
export const stateOf = (job) => job.says || (WORDS[job.state] ?? job.state);

export function JobsPage({ query, me }) {
  const [state, search, name] = ["state", "search", "function"].map((each) => query.get(each) ?? "");
  const limit = numberIn(query, "rows", LIMIT, MOST), typing = useRef();
  const type = ({ target }) => {
    clearTimeout(typing.current);
    typing.current = setTimeout(() => target.isConnected && choose({ search: target.value, rows: 0 }), TYPED_MS);
  };
  const { value: counts, error, reload: recount } = useAnswer("jobs", { do: "count" }, 2);
  const { value: failures, reload: regroup } = useAnswer("jobs", { do: "failures" }, 4);
  const { value: schedules, reload: reschedule } = useAnswer("jobs", { do: "schedules" }, 4);
  const wanted = { do: "ls", limit, search, function: name, ...(STATES.some(([each]) => each && each === state) && { state }) };
  const { value: jobs, error: unlisted, reload: relist } = useAnswer("jobs", wanted, search ? SEARCH_S : 2);
  if (!counts || !failures || !schedules || !jobs) return html`<${NothingYet} title="Jobs" error=${error ?? unlisted} />`;
  const reload = () => [recount, regroup, reschedule, relist].forEach((each) => each());
  const failed = counts.dead + counts.lost;
  const busy = [counts.waiting && `${counts.waiting.toLocaleString()} waiting`, counts.running && `${counts.running.toLocaleString()} running`].filter(Boolean);
  return html`
    <h1>${failed ? `${count(failed, "job")} failed for good` : me.may.fleet ? "No job has failed" : "None of your jobs has failed"}</h1>
    <p class="soft">${busy.join(", ") || "Nothing is waiting or running"}</p>
    ${failures.length > 0 && html`<ul class="failures">${failures.map((group) => html`<${Failure} key=${group.function + group.error} group=${group} reload=${reload} />`)}</ul>`}
    <section>
      <h2>Schedules</h2>
      ${schedules.length ? html`<ul class="lines schedules">${schedules.map((each) => html`<${Schedule} key=${each.function} it=${each} reload=${reload} />`)}</ul>`
        : html`<p class="empty">No function runs at set times. <code>funker deploy report --schedule '0 8 * * *'</code> would run one each morning.</p>`}
    </section>
    <section>
      <div class="head">
        <h2>Latest jobs${name && html` of ${name} <button class="plain clear" aria-label="Jobs of all functions" onClick=${() => choose({ function: "", search: "" })}>×</button>`}</h2>
        <input type="search" key=${name} placeholder="Order, address or error" aria-label="Search jobs" maxlength="500" defaultValue=${search} onInput=${type} />
        <${Choice} label="Which jobs" choices=${STATES} value=${state} choose=${(state) => choose({ state, rows: 0 })} />
      </div>
      ${jobs.length ? html`<ul class="lines jobs">${jobs.map((job) => html`<${Job} key=${job.id} it=${job} reload=${reload} />`)}</ul>`
        : search ? html`<p class="empty">None of the last 10,000 jobs in each state has “${search}”.</p>`
        : html`<p class="empty">There is none. <code>funker submit NAME</code> makes one.</p>`}
      ${jobs.length >= limit && limit < MOST && html`<button class="plain link more" onClick=${() => choose({ rows: 2 * limit })}>Show more</button>`}
    </section>`;
}

const retry = (ids, reload) => () => ask("jobs", { do: "retry", ids }).then(reload);

function Failure({ group, reload }) {
  const { ids, error } = group, number = ids.length;
  const alike = new URLSearchParams({ function: group.function, search: error.replace(/\S*\d\S*/g, "").slice(0, 200) });
  return html`
    <li class="problem bad">
      <div>
        <p class="says">${group.function}: ${error || "no reason is known"}</p>
        <p><a href=${number > 1 ? `#/jobs?${alike}` : `#/job/${ids[0]}`}>${count(number, "job")}</a>, the last ${ago(seconds(group.latest))}</p>
      </div>
      <a class="button" href="#/function/${group.function}">Look at ${group.function}</a>
      <${Confirm} text=${number > 1 ? `Try all ${number} again` : "Try again"} yes="Try again"
        sure="Run ${count(number, "job")} again?" done="Running again" act=${retry(ids, reload)} />
    </li>`;
}

function Schedule({ it, reload }) {
  const isBad = hasFailed({ state: it.last_state }), next = seconds(it.next_at), at = seconds(it.last_at);
  const last = it.last_state === "waiting" || (it.says && it.last_state === "running") ? `a run waits since ${clock(at, { isBrief: true })}` : `last run ${ago(at)}${isBad ? " failed" : ""}`;
  return html`
    <li>
      <a href="#/function/${it.function}">${it.function}</a>
      <code>${it.schedule}</code>
      ${it.says ? html`<a class="slow" href="#/function/${it.function}">${it.says}</a>`
        : html`<span>${!it.next_at ? "never again" : next < Date.now() / 1000 + 60 ? `runs ${until(next)}` : `next ${date(next)}`}</span>`}
      <span class=${isBad ? "bad" : "soft"}>${it.last_id ? html`<a href="#/job/${it.last_id}">${last}</a>` : "hasn’t run yet"}</span>
      ${it.may_run && html`<${Confirm} text="Run now" sure="Run ${it.function} now?" done="Started" act=${() => ask("jobs", { do: "submit", function: it.function }).then(reload)} />`}
    </li>`;
}

function Job({ it, reload }) {
  const at = seconds(it.ended_at ?? it.created_at), input = brief(it.brief) || SOURCES[it.source.split(":")[0]];
  return html`
    <li>
      <a href="#/function/${it.function}">${it.function}</a>
      <span class="said ${hasFailed(it) ? "bad" : it.says.startsWith("can't") ? "slow" : "soft"}">${stateOf(it)}</span>
      <span class="said"><a href="#/job/${it.id}">${input}<span class="soft">${it.error && ` · ${it.error.replace(/^function_error: /, "")}`}</span></a></span>
      <time title=${clock(at)}>${ago(at)}</time>
      ${it.awaits ? html`<a class="answer" href="#/job/${it.id}">Signal</a>` : html`<${Change} plain it=${it} reload=${reload} />`}
    </li>`;
}

// What one can do with a job.
export function Change({ it, reload, plain }) {
  if (hasFailed(it)) return html`<${Confirm} plain=${plain} text="Try again" sure="Run it again?" done="Running again" act=${retry([it.id], reload)} />`;
  if (it.ended_at) return html`<span></span>`;
  return html`<${Confirm} plain=${plain} text="Cancel" yes="Cancel it" sure="Cancel this job?" done="Cancelled" act=${() => ask("jobs", { do: "cancel", id: it.id }).then(reload)} />`;
}
