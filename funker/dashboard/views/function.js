// One function: what is wrong and what to do; its figures over time; its calls; the rest.
import { useAnswer } from "../api.js";
import { CallForm } from "../components/call-form.js";
import { CallList } from "../components/call-list.js";
import { count, duration } from "../format.js";
import { Graphs, MINUTES } from "../components/graphs.js";
import { html } from "../html.js";
import { NothingYet } from "../components/loading.js";
import { Output } from "../components/log-tail.js";
import { Trouble } from "../components/condition.js";
import { Versions } from "../components/versions.js";

export function FunctionPage({ name, query, me }) {
  const last = MINUTES.has(query.get("last")) ? query.get("last") : "1h", minutes = MINUTES.get(last);
  const { value: it, error, reload } = useAnswer("page", { do: "function", name, minutes }, 2);
  if (!it) return html`<${NothingYet} title=${name} error=${error} />`;
  return html`
    <h1>${name}</h1>
    ${it.signature.doc && html`<p class="soft">${it.signature.doc.split("\n\n")[0]}</p>`}
    ${it.troubles.map((trouble, n) => html`<${Trouble} key=${trouble.kind} it=${it} trouble=${trouble} isFirst=${n === 0} me=${me} reload=${reload} />`)}
    <${Graphs} it=${it} last=${last} />
    <div class="columns">
      <div>
        <${CallList} name=${name} trouble=${it.troubles[0]} query=${query} minutes=${minutes} />
        ${me.may.fleet && html`<${Output} name=${name} />`}
      </div>
      <aside>
        <${Versions} it=${it} me=${me} reload=${reload} />
        <${Facts} it=${it} />
        <${CallForm} key=${query.get("input")} name=${name} signature=${it.signature} given=${query.get("input")} me=${me} />
      </aside>
    </div>`;
}

// Where a function works best in a browser: at its own host name, on the port of this page.
function addressOf(name, { host, path = "" }) {
  const { protocol, hostname, port, origin } = location;
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(hostname);
  if (!host && !isLocal) return `${origin}/function/${name}/`;
  return `${protocol}//${host ?? `${name}.localhost`}${port && `:${port}`}${path}/`;
}

function Facts({ it }) {
  const { settings, callers } = it;
  const links = (names) => names.map((name, n) => html`${n ? ", " : ""}<a href="#/function/${name}">${name}</a>`);
  const facts = [];
  if (callers.length) facts.push(["Called by", links(callers)]);
  else if (settings) facts.push(["Called by", "no other function lately"]); // other keys don't see all callers
  if (settings) {
    const { min, max, pinned, timeout_s, isolation, public: isPublic, http, schedule, subscribe, variables, secrets } = settings;
    const url = addressOf(it.name, http);
    facts.push(
      ["Replicas", pinned ? `${it.wanted}, chosen by hand` : min === max ? `${it.running}, always ${min}` : `${it.running}, as needed ${min} to ${max}`],
      ["Over HTTP", isPublic ? "for anyone" : "with a key"],
      (http.port || http.host) && ["Address", html`<a href=${url} target="_blank" rel="noreferrer">${url.replace(/^https?:\/\/|\/$/g, "")}</a>`],
      schedule && ["Schedule", html`<code>${schedule}</code>`],
      subscribe.length > 0 && ["Events", subscribe.join(", ")],
      ["Time limit", duration(timeout_s * 1000)],
      ["Each call runs in", { none: "the same process", process: "a fresh process", container: "a fresh replica" }[isolation] ?? isolation],
      variables.length > 0 && ["Variables", variables.join(", ")],
      secrets.length > 0 && ["Secrets", secrets.join(", ")],
    );
  }
  if (!facts.length && !it.scaling) return null;
  return html`
    <section>
      <h2>Settings</h2>
      <dl class="facts">${facts.filter(Boolean).map(([term, text]) => html`<div><dt>${term}</dt><dd>${text}</dd></div>`)}</dl>
      ${it.scaling && html`<details><summary>Why ${count(it.wanted, "replica")}</summary><p class="soft">${it.scaling}</p></details>`}
    </section>`;
}
