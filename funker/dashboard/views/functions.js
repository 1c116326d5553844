// All functions: those that need somebody first, each with the reason in a sentence.
import { useEffect, useRef } from "preact/hooks";
import { useAnswer } from "../api.js";
import { Choice } from "../components/toggle-group.js";
import { saysHere } from "../clock.js";
import { count, duration, percent, rate, until } from "../format.js";
import { html } from "../html.js";
import { NothingYet } from "../components/loading.js";
import { choose } from "../router.js";
import { Spark } from "../components/sparkline.js";
import { useWindow } from "../components/virtual-list.js";

// Causes before what they cause. The functions come in the order of their names, which holds them still.
const isTroubled = ({ level }) => level === "bad" || level === "slow";
const has = (it, kind) => it.troubles.some((each) => each.kind === kind);
const hasFailed = (it) => has(it, "errors");
const urgency = (it) => (!isTroubled(it) ? (hasFailed(it) || has(it, "recovering") ? 2 : it.show ? 4 : 3) : it.troubles.every((each) => each.cause) ? 1 : 0);
const share = (it) => (it.calls ? it.errors / it.calls : -1);
const byName = (a, b) => (a.name < b.name ? -1 : 1);
const ORDERS = {
  state: (a, b) => urgency(a) - urgency(b),
  name: byName,
  rate: (a, b) => b.rate - a.rate,
  errors: (a, b) => share(b) - share(a),
  median: (a, b) => (b.median_ms ?? -1) - (a.median_ms ?? -1),
  p95: (a, b) => (b.p95_ms ?? -1) - (a.p95_ms ?? -1),
};
const COLUMNS = [
  ["name", "Function"], ["state", "State"], ["rate", "Calls/s"], ["errors", "Failed"],
  ["median", "Median"], ["p95", "95 %"],
];

export const LIST = ["page", { do: "functions" }];

const GROUPS = [["", "All", () => true], ["look", "Need a look", isTroubled], ["quiet", "Quiet", (it) => has(it, "quiet")]];
// With fewer functions, a glance does it.
const MANY = 10;

export function FunctionsPage({ query, me }) {
  const { value, error } = useAnswer(...LIST, 2);
  const filter = query.get("filter") ?? "", setFilter = (filter) => choose({ filter });
  const order = Object.hasOwn(ORDERS, query.get("order")) ? query.get("order") : "state", setOrder = (order) => choose({ order });
  const [group, , isInGroup] = GROUPS.find(([id]) => id === query.get("show")) ?? GROUPS[0];
  useEffect(() => {
    const troubled = value?.functions.filter(isTroubled).length;
    document.title = troubled ? `(${troubled}) Funker` : "Funker";
  }, [value]);
  const field = useRef();
  useEffect(() => {
    const slash = (event) => {
      if (event.key !== "/" || event.target.matches("input, textarea")) return;
      event.preventDefault();
      field.current?.focus();
    };
    addEventListener("keydown", slash);
    return () => removeEventListener("keydown", slash);
  }, []);
  if (!value) return html`<${NothingYet} title="Functions" error=${error} />`;
  const all = value.functions;
  if (!all.length) return me.may.all ? html`<${None} />` : html`<h1>Functions</h1><p class="empty">Your key may call none of them.</p>`;
  const wanted = filter.toLowerCase();
  const fits = (it) => it.name.toLowerCase().includes(wanted) || it.preview?.toLowerCase() === wanted || it.troubles.some((each) => each.says.toLowerCase().includes(wanted));
  const found = (wanted || group ? all.filter(isInGroup).filter(fits) : withPreviewsAsOne(all, setFilter)).sort(ORDERS[order]);
  const open = (event) => {
    if (event.key === "Enter" && found.length && !found[0].show) location.hash = `#/function/${found[0].name}`;
  };
  return html`
    <div class="head">
      <div>
        <h1>${headline(all)}</h1>
        <p class="soft">${totals(all)}</p>
      </div>
      ${all.length > 1 && html`<input ref=${field} type="search" placeholder="Filter" aria-label="Filter functions" aria-keyshortcuts="/"
        value=${filter} onInput=${(event) => setFilter(event.target.value)} onKeyDown=${open} />`}
    </div>
    ${(all.length >= MANY || group) && html`<${Choice} label="Which functions" value=${group} choose=${(show) => choose({ show })}
      choices=${GROUPS.map(([id, text, isIn]) => [id, `${text} ${all.filter(isIn).length.toLocaleString()}`])} />`}
    ${found.length
      ? html`<${Table} found=${found} order=${order} setOrder=${setOrder} />`
      : html`<p class="empty">${filter ? `No function has “${filter}” in its name or state.` : "There is none."}</p>`}`;
}

// Ten previews mustn't hide production. Each is one line at the end, which opens to show its functions.
function withPreviewsAsOne(all, setFilter) {
  const groups = Map.groupBy(all.filter((it) => it.preview), (it) => it.preview);
  const lines = [...groups].map(([name, functions]) => {
    const sum = (figure) => functions.reduce((total, it) => total + it[figure], 0);
    const troubled = functions.filter(isTroubled), { expires } = functions[0];
    const says = `${sum("wanted") ? "Preview" : "Preview, asleep"}${expires ? `. Goes ${until(expires)}` : ""}`;
    const troubles = troubled.map((it) => ({ level: it.level, cause: it.name, says: `${it.troubles[0].says}: ${it.name}` }));
    return {
      ...Object.fromEntries(["rate", "calls", "errors", "running", "wanted"].map((figure) => [figure, sum(figure)])),
      name, line: [], level: troubled[0]?.level ?? (sum("wanted") ? "ok" : "idle"), show: () => setFilter(name),
      troubles: [...troubles, { level: "soft", says }],
    };
  });
  return [...all.filter((it) => !it.preview), ...lines];
}

function headline(all) {
  const troubled = all.filter(isTroubled).length, failed = all.filter(hasFailed).length;
  if (!troubled && failed) return all.length === 1 ? "Your function had failed calls" : `${failed} of ${count(all.length, "function")} had failed calls`;
  if (!troubled) return all.length === 1 ? "Your function is OK" : `All ${all.length.toLocaleString()} functions are OK`;
  return `${troubled} of ${count(all.length, "function")} ${troubled === 1 ? "needs" : "need"} a look`;
}

function totals(all) {
  const sum = (name) => all.reduce((total, it) => total + it[name], 0);
  if (!sum("calls")) return "No calls in the last 5 minutes";
  return `${rate(sum("rate"))} calls a second. In the last 5 minutes ${sum("errors") ? percent(sum("errors") / sum("calls")) : "none"} failed`;
}

function Table({ found, order, setOrder }) {
  const { ref, first, last, before, after } = useWindow(found.length);
  return html`
    <div class="functions" role="table" aria-label="Functions" aria-rowcount=${found.length + 1}>
      <div role="rowgroup">
        <div role="row" class="heads" aria-rowindex="1">
          ${COLUMNS.map(([id, text]) => html`
            <span role="columnheader" class=${id} aria-sort=${order === id ? (id === "name" || id === "state" ? "ascending" : "descending") : undefined}>
              <button class="plain" onClick=${() => setOrder(id)}>${text}</button></span>`)}
          <span role="columnheader" class="line">15 minutes</span>
          <span role="columnheader" class="replicas">Replicas</span>
        </div>
      </div>
      <div role="rowgroup" ref=${ref} style=${{ paddingTop: before, paddingBottom: after }}>
        ${found.slice(first, last).map((it, n) => html`<${Row} key=${it.name} it=${it} place=${first + n + 2} />`)}
      </div>
    </div>`;
}

function Row({ it, place }) {
  const isSlow = has(it, "slow");
  return html`
    <div role="row" aria-rowindex=${place} class="row is-${it.level}">
      <span role="cell" class="name">${it.show
        ? html`<button class="plain" title="Show the functions of ${it.name}" onClick=${it.show}>${it.name}</button>`
        : html`<a href="#/function/${it.name}" title=${it.name}>${it.name}</a>`}</span>
      <span role="cell" class="state"><${States} troubles=${it.troubles} /></span>
      <span role="cell" class="rate">${it.rate ? rate(it.rate) : "–"}</span>
      <span role="cell" class="errors ${it.errors && it.level === "bad" ? "failing" : ""}">${it.errors ? percent(share(it)) : it.calls ? "0" : "–"}</span>
      <span role="cell" class="median ${isSlow ? "slow" : ""}">${duration(it.median_ms)}</span>
      <span role="cell" class="p95">${duration(it.p95_ms)}</span>
      <span role="cell" class="line"><${Spark} values=${it.line} isSlow=${isSlow} /></span>
      <span role="cell" class="replicas">${it.running === it.wanted ? it.running : `${it.running} of ${it.wanted}`}</span>
    </div>`;
}

// What is wrong, in words; the function that is to blame is a link.
function States({ troubles }) {
  if (!troubles.length) return html`<span class="soft">OK</span>`;
  return troubles.map((trouble, n) => {
    const { level, cause } = trouble, says = saysHere(trouble);
    const at = cause ? says.lastIndexOf(cause) : -1;
    const [before, after] = at < 0 ? [says, ""] : [says.slice(0, at), says.slice(at + cause.length)];
    return html`${n > 0 && html`<span class="soft"> · </span>`}<span class=${level === "note" ? "soft" : level} title=${says}>${before}${at >= 0 && html`<a href="#/function/${cause}">${cause}</a>`}${after}</span>`;
  });
}

function None() {
  return html`
    <div class="welcome">
      <h1>No functions yet</h1>
      <p>A function is a directory with a handler. Write one, deploy it, and it is here:</p>
      <pre tabindex="0">mkdir hello
echo 'def handle(name): return f"Hello, {name}!"' > hello/handler.py
funker deploy hello</pre>
    </div>`;
}
