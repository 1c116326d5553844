// Shows one condition of a function: its status message, an explanation, and a suggested action.
import { callBuiltin } from "../api.js";
import { isApp } from "./address.js";
import { clock, localMessage } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, count, duration, list, percent, sum } from "../format.js";
import { html, withInlineCode } from "../html.js";
import { setParams } from "../router.js";
import { Rollback } from "./versions.js";

// Waiting is mentioned if it takes at least this fraction of the total time.
const NOTABLE_WAIT_FRACTION = 0.3;

export function Condition({ fn, condition, isFirst, me, reload }) {
  const start = isFirst && fn.is_stopped && me.may.fleet && html`<${Start} fn=${fn} me=${me} reload=${reload} />`;
  if (condition.level === "note") {
    const jobs = ["answers", "throttled"].includes(condition.kind) && me.may.jobs && html`<a href="#/jobs?function=${fn.name}&state=waiting">View jobs</a>`;
    return html`<div class="note soft"><p>${condition.kind === "warning" ? withInlineCode(condition.says) : localMessage(condition)}</p>${start || jobs}</div>`;
  }
  return html`
    <div class="problem ${condition.level}">
      <div>
        <p class="message">${condition.says}</p>
        ${condition.kind === "errors" && html`<${FailingPath} fn=${fn} />`}
        <p>${withInlineCode(explain(fn, condition))}</p>
      </div>
      ${start || html`<${NextStep} fn=${fn} condition=${condition} me=${me} reload=${reload} />`}
    </div>`;
}

// Selecting the path lists its failed requests.
function FailingPath({ fn }) {
  const path = fn.failing_path;
  if (!path || (path.endsWith(" /") && !isApp(fn) && !fn.adopted)) return null; // most functions have only that path
  const select = () => {
    setParams({ path, calls: "failed", rows: 0 });
    document.querySelector(".calls")?.parentElement.scrollIntoView();
  };
  return html`<p><button class="plain link" onClick=${select}><code>${path}</code></button> fails most often.</p>`;
}

// Counts the current version's errors in the graphs, so that the two always agree.
function errorCount({ minutes: { first, step_s, errors, version_errors } }) {
  const total = sum(version_errors);
  if (!total) return "The graphs show these errors within a minute.";
  const [from, to] = [version_errors.findIndex(Boolean), version_errors.findLastIndex(Boolean) + 1].map((point) => clock(first + point * step_s, { isBrief: true }));
  return `${count(total, "call")}${total < sum(errors) ? " of the current version" : ""} failed between ${from} and ${to}.`;
}

// Scaling a function with a fixed replica count requires the permission to deploy.
function Start({ fn, me, reload }) {
  if (fn.adopted) return html`<${Copy} text="docker service scale ${fn.name}=1" />`;
  if (!fn.settings?.pinned && !me.may.deploy) return html`<${Copy} text="funker scale ${fn.name}=1" />`;
  const action = () => callBuiltin("fleet", { do: "scale", name: fn.name, replicas: 1, auto: true }).then(reload);
  return html`<${Confirm} main text="Start" prompt="Start ${fn.name}? Queued calls and jobs will run." done="Starting" action=${action} />`;
}

function explain(fn, condition) {
  const { kind, affects } = condition;
  const others = affects.length > 0 && kind !== "circle" && `This also ${kind === "slow" ? "slows down" : "causes errors in"} ${list(affects)}.`;
  return [...reasons(fn, condition), others].filter(Boolean).join(" ");
}

function reasons(fn, { kind, cause, since, median_ms, was_ms }) {
  const version = fn.versions?.find(({ number }) => number === since);
  const note = version?.message || version?.subject;
  const deploy = version && `Version ${since} was deployed ${ago(version.at)}${note ? `: “${note}”` : ""}.`;
  if (kind === "slow") {
    const totalMs = sum(Object.values(fn.spent));
    const fraction = (fn.spent[cause || "+queue"] ?? 0) / totalMs;
    return [
      median_ms != null && `The p50 latency is about ${duration(median_ms)}${was_ms == null ? "" : `, up from ${duration(was_ms)}`}.`,
      deploy,
      fraction >= NOTABLE_WAIT_FRACTION && `${percent(fraction)} of the time is spent waiting for ${cause || "a free replica"}.`,
    ];
  }
  if (kind === "errors" && cause) return [`This function calls ${cause}, which is failing.`];
  if (kind === "errors") return [deploy, errorCount(fn)];
  if (kind === "crash") return [`The process keeps crashing after startup, independently of calls. \`funker logs ${fn.name}\` shows each crash.`];
  if (kind === "unhealthy") return ["All replicas fail their health check. They are replaced once another replica, or a new one, passes it."];
  if (kind === "unpushed") return ["Only the node that built its image can run it."];
  if (kind === "jobs") return ["Failed jobs are kept with their input until they are retried or removed."];
  if (kind === "circle") return ["Their calls wait for each other’s replicas. More replicas only postpone the deadlock."];
  if (kind === "schedule") return [fn.is_stopped ? "The function was stopped manually. Scheduled runs wait until it has a replica." : "`funker inspect` has details."];
  if (kind === "saturated") return ["`funker top` shows what its replicas use."];
  if (kind === "unmeasured") return ["`funker ls` names the cause and the remedy."];
  if (kind === "due") return ["Jobs stay queued until others finish."];
  if (kind === "held") return ["These jobs are due, but others with the same concurrency key are running or queued."];
  if (kind === "waiting" || kind === "backlog") return [fn.is_stopped ? `The ${fn.adopted ? "service" : "function"} was stopped manually.` : fn.scaling && !/^\d+ calls? waits?$/.test(fn.scaling) && `Autoscaler: ${fn.scaling}.`];
  if (fn.adopted) return [`\`docker service ps --no-trunc ${fn.name}\` shows why its tasks have ended.`];
  return ["Calls fail or wait until a version starts."];
}

function NextStep({ fn, condition: { kind, cause, since }, me, reload }) {
  if (cause) return html`<a class="button" href="#/function/${cause}">View ${cause}</a>`;
  const versions = fn.versions ?? [];
  const previous = (since || kind === "start" || kind === "crash") && versions.slice(1).find((version) => !version.given_up && !version.repeats);
  if (previous) return html`<${Rollback} name=${fn.name} version=${previous} me=${me} reload=${reload} main />`;
  if (kind === "backlog" || kind === "held") return me.may.jobs && html`<a class="button" href="#/jobs?function=${fn.name}&state=waiting">View jobs</a>`;
  if (kind === "jobs") return me.may.jobs && html`<a class="button" href="#/jobs?function=${fn.name}">View jobs</a>`;
  const example = kind === "errors" ? fn.failed : fn.slowest;
  return example && html`<a class="button" href="#/call/${example}">View ${kind === "errors" ? "the last failed call" : "a slow call"}</a>`;
}
