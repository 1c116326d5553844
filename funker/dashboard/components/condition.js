// Something that is wrong with a function: what, why, and the next step.
import { ask } from "../api.js";
import { saysHere } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, count, duration, list, percent } from "../format.js";
import { html, marked } from "../html.js";
import { GoBack } from "./versions.js";

// Share of the time from which waiting is worth a word.
const MUCH = 0.3;

export function Trouble({ it, trouble, isFirst, me, reload }) {
  const start = isFirst && it.is_stopped && me.may.fleet && html`<${Start} it=${it} me=${me} reload=${reload} />`;
  if (trouble.level === "note") {
    const jobs = trouble.kind === "answers" && me.may.jobs && html`<a href="#/jobs?function=${it.name}&state=waiting">See which</a>`;
    return html`<div class="note soft"><p>${saysHere(trouble)}</p>${start || jobs}</div>`;
  }
  return html`
    <div class="problem ${trouble.level}">
      <div>
        <p class="says">${trouble.says}</p>
        <p>${marked(why(it, trouble))}</p>
      </div>
      ${start || html`<${Next} it=${it} trouble=${trouble} me=${me} reload=${reload} />`}
    </div>`;
}

// A function without a range of replicas can only be scaled by those who may deploy.
function Start({ it, me, reload }) {
  if (!it.settings?.pinned && !me.may.deploy) return html`<${Copy} text="funker scale ${it.name}=1" />`;
  const act = () => ask("fleet", { do: "scale", name: it.name, replicas: 1, auto: true }).then(reload);
  return html`<${Confirm} main text="Start it" sure="Start ${it.name}? What waits will run." done="Starting" act=${act} />`;
}

function why(it, trouble) {
  const { kind, affects } = trouble;
  const others = affects.length > 0 && kind !== "circle" && `It makes ${list(affects)} ${kind === "slow" ? "slow" : "fail"}, too.`;
  return [...reasons(it, trouble), others].filter(Boolean).join(" ");
}

function reasons(it, { kind, cause, since, median_ms, was_ms }) {
  const version = it.versions?.find((each) => each.number === since);
  const deploy = version && `Version ${since} came ${ago(version.at)}${version.message && `: “${version.message}”`}.`;
  if (kind === "slow") {
    const all = Object.values(it.spent).reduce((sum, ms) => sum + ms, 0);
    const share = (it.spent[cause || "+queue"] ?? 0) / all;
    return [
      median_ms != null && `A usual call takes about ${duration(median_ms)}${was_ms == null ? "" : `, up from ${duration(was_ms)}`}.`,
      deploy,
      share >= MUCH && `${percent(share)} of the time goes into waiting for ${cause || "a free replica"}.`,
    ];
  }
  if (kind === "errors" && cause) return [`It calls ${cause}, and fails with it.`];
  if (kind === "errors") return [deploy, `${it.errors} of ${count(it.calls, "call")} failed in the last 5 minutes.`];
  if (kind === "crash") return [`Its process keeps ending after it is ready, and no call is the cause. \`funker logs ${it.name}\` shows each crash.`];
  if (kind === "jobs") return ["Failed jobs are kept with their input until somebody tries them again."];
  if (kind === "circle") return ["Their calls wait for each other’s replicas. More replicas only postpone that."];
  if (kind === "schedule") return [it.is_stopped ? "It was stopped by hand. Its runs wait until it has a replica." : "`funker inspect` says more."];
  if (kind === "due") return ["Jobs wait in the store until others end."];
  if (kind === "waiting") return [it.is_stopped ? "It was stopped by hand." : it.scaling && !/^\d+ calls? waits?$/.test(it.scaling) && `The autoscaler says: ${it.scaling}.`];
  return ["Its calls fail or wait until a version starts."];
}

function Next({ it, trouble: { kind, cause, since }, me, reload }) {
  if (cause) return html`<a class="button" href="#/function/${cause}">Look at ${cause}</a>`;
  const versions = it.versions ?? [];
  const before = (since || kind === "start" || kind === "crash") && versions.slice(1).find((each) => !each.given_up && !each.repeats);
  if (before) return html`<${GoBack} name=${it.name} version=${before.number} me=${me} reload=${reload} main />`;
  if (kind === "jobs") return me.may.jobs && html`<a class="button" href="#/jobs?function=${it.name}">See the jobs</a>`;
  const example = kind === "errors" ? it.failed : it.slowest;
  return example && html`<a class="button" href="#/call/${example}">See ${kind === "errors" ? "the last one" : "a slow call"}</a>`;
}
