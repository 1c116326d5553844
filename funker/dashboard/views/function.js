// The view of one function: its conditions, graphs, calls, logs, versions and settings.
import { useQuery } from "../api.js";
import { accessText, isApp, PublicTag, Url } from "../components/address.js";
import { CallForm } from "../components/call-form.js";
import { CallList } from "../components/call-list.js";
import { bytes, count, duration, usedCores, usedMemory } from "../format.js";
import { Graphs, MINUTES } from "../components/graphs.js";
import { html } from "../html.js";
import { Placeholder } from "../components/loading.js";
import { LogTail } from "../components/log-tail.js";
import { Paths } from "../components/paths.js";
import { Condition } from "../components/condition.js";
import { ReplicaList } from "../components/replica-list.js";
import { RollbackNotice, Versions } from "../components/versions.js";

const ADOPTED_KINDS = { web: "An adopted web service", worker: "An adopted worker", companion: "An adopted service that others need" };

export function FunctionPage({ name, query, me }) {
  const last = MINUTES.has(query.get("last")) ? query.get("last") : "1h", minutes = MINUTES.get(last);
  const { value: fn, error, reload } = useQuery("page", { do: "function", name, minutes }, 2);
  if (!fn) return html`<${Placeholder} title=${name} error=${error} />`;
  const hasCalls = !fn.adopted || fn.is_proxied;
  return html`
    <h1>${name}</h1>
    ${fn.http && html`<p class="address soft"><${Url} fn=${fn} me=${me} /><${PublicTag} fn=${fn} /></p>`}
    ${fn.adopted && html`<p class="soft">${ADOPTED_KINDS[fn.adopted.kind] ?? "An adopted service"}. Funker changes only its number of replicas.</p>`}
    ${fn.signature.doc && html`<p class="soft">${fn.signature.doc.split("\n\n")[0]}</p>`}
    <${RollbackNotice} fn=${fn} />
    ${fn.troubles.map((condition, n) => html`<${Condition} key=${condition.kind} fn=${fn} condition=${condition} isFirst=${n === 0} me=${me} reload=${reload} />`)}
    ${fn.waiting_jobs && html`<${WaitingJobs} jobs=${fn.waiting_jobs} />`}
    <${Refusals} refusals=${fn.refusals} />
    <${Graphs} fn=${fn} last=${last} hasCalls=${hasCalls} />
    <${Paths} fn=${fn} query=${query} />
    <div class="columns">
      <div>
        <${ReplicaList} fn=${fn} reload=${reload} />
        ${hasCalls && html`<${CallList} name=${name} condition=${fn.troubles[0]} query=${query} minutes=${minutes} />`}
        ${me.may.fleet && html`<${LogTail} name=${name} />`}
      </div>
      <aside>
        <${Versions} fn=${fn} me=${me} reload=${reload} />
        <${Settings} fn=${fn} me=${me} />
        ${!fn.adopted && !isApp(fn) && html`<${CallForm} key=${query.get("body")} name=${name} signature=${fn.signature} repeated=${query.has("body") && Object.fromEntries(query)} me=${me} />`}
      </aside>
    </div>`;
}

function WaitingJobs({ jobs }) {
  const counts = ["due", "held", "throttled", "delayed", "suspended"].filter((state) => jobs[state]).map((state) => `${jobs[state].toLocaleString()} ${state}`);
  return counts.length > 0 && html`<p class="soft">Waiting jobs: ${counts.join(", ")}</p>`;
}

function Refusals({ refusals = {} }) {
  const counts = Object.entries(refusals).map(([code, number]) => `${number.toLocaleString()} ${code.replaceAll("_", " ")}`);
  return counts.length > 0 && html`<p class="soft">Refused since the router started: ${counts.join(", ")}</p>`;
}

const links = (names) => names.map((name, n) => html`${n ? ", " : ""}<a href="#/function/${name}">${name}</a>`);

function replicasRow({ running, wanted, settings: { min, max, pinned } }) {
  return ["Replicas", pinned ? `${wanted}, pinned` : min === max ? `${running}, fixed at ${min}` : `${running}, autoscaling from ${min} to ${max}`];
}

const rateLimitRow = ({ http }) => http.rate_limit && ["Rate limit", `${http.rate_limit} for each client`];

function adoptedRows(fn) {
  const { settings, adopted: { hosts = [], needs = [] } } = fn;
  return [
    settings && replicasRow(fn),
    hosts.length > 0 && ["Host names", hosts.join(", ")],
    settings && rateLimitRow(settings),
    needs.length > 0 && ["Needs", links(needs)],
    settings?.metric && ["Query", html`<code>${settings.metric.query}</code>`],
    settings?.metric && ["Target", `${settings.metric.target} per replica`],
    settings?.stack && ["Stack", settings.stack],
    settings && ["Image", settings.image],
  ];
}

function functionRows(fn, me) {
  const { settings, callers } = fn;
  const rows = [];
  if (callers.length) rows.push(["Called by", links(callers)]);
  else if (settings) rows.push(["Called by", "no other function recently"]); // other keys don't see all callers
  if (settings) {
    const { timeout_s, isolation, schedule, subscribe, variables, secrets } = settings;
    rows.push(
      replicasRow(fn),
      ["HTTP access", accessText(fn)],
      ["URL", [undefined, ...(fn.http?.aliases ?? [])].map((host) => html`<p><${Url} fn=${fn} me=${me} host=${host} /></p>`)],
      rateLimitRow(settings),
      schedule && ["Schedule", html`<code>${schedule}</code>`],
      subscribe.length > 0 && ["Events", subscribe.join(", ")],
      ["Timeout", duration(timeout_s * 1000)],
      !isApp(fn) && ["Each call runs in", { none: "the same process", process: "a fresh process", container: "a fresh replica" }[isolation] ?? isolation],
      variables.length > 0 && ["Env variables", variables.join(", ")],
      secrets.length > 0 && ["Secrets", secrets.join(", ")],
    );
  }
  return rows;
}

function usageRows({ usage }) {
  if (!usage) return [];
  if (usage.sleep_memory) return [["Sleep saves", `about ${bytes(usage.sleep_memory)}`]];
  const target = usage.target ? `, with a target of ${Number(usage.target.toPrecision(3))} per replica` : "";
  return [["Cores in use", usedCores(usage) + target], ["Memory in use", usedMemory(usage)]];
}

function Settings({ fn, me }) {
  const rows = [...(fn.adopted ? adoptedRows(fn) : functionRows(fn, me)), ...usageRows(fn)].filter(Boolean);
  if (!rows.length && !fn.scaling) return null;
  return html`
    <section>
      <h2>Settings</h2>
      <dl class="settings">${rows.map(([term, text]) => html`<div><dt>${term}</dt><dd>${text}</dd></div>`)}</dl>
      ${fn.scaling && html`<details><summary>Why ${count(fn.wanted, "replica")}</summary><p class="soft">${fn.scaling}</p></details>`}
    </section>`;
}
