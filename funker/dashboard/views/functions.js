// The list of all functions with their status. Unhealthy functions come first.
import { useEffect, useRef } from "preact/hooks";
import { useQuery } from "../api.js";
import { isApp, PublicTag, Url } from "../components/address.js";
import { ToggleGroup } from "../components/toggle-group.js";
import { localMessage } from "../clock.js";
import { bytes, count, duration, percent, rate, until, usedCores, usedMemory } from "../format.js";
import { html } from "../html.js";
import { Placeholder } from "../components/loading.js";
import { setParams } from "../router.js";
import { Sparkline } from "../components/sparkline.js";
import { useVirtualList } from "../components/virtual-list.js";

// Root causes sort before their effects. The server sorts by name, which keeps ties in a stable order.
const isUnhealthy = ({ level }) => level === "bad" || level === "slow";
const has = (fn, kind) => fn.troubles.some((condition) => condition.kind === kind);
const hasFailed = (fn) => has(fn, "errors");
const isExposed = ({ http }) => Boolean(http?.public || http?.open_paths);
const urgency = (fn) => (!isUnhealthy(fn) ? (hasFailed(fn) || has(fn, "recovering") ? 2 : fn.show ? 4 : 3) : fn.troubles.every((condition) => condition.cause) ? 1 : 0);
// The kinds of conditions in which a function needs no attention, but isn't OK either.
const NOT_OK = [["stopped", "stopped"], ["starting", "not ready"], ["refused", "responding only with 4xx"], ["denied", "refusing most requests"], ["abandoned", "not responding"], ["steps", "with failing steps"], ["uncounted", "in an unknown state"]];
const UNKNOWN = { level: "idle", troubles: [{ level: "slow", kind: "uncounted", says: "Unknown" }] };
const errorRate = (fn) => (fn.calls ? fn.errors / fn.calls : -1);
const byName = (a, b) => (a.name < b.name ? -1 : 1);
const ORDERS = {
  state: (a, b) => urgency(a) - urgency(b),
  name: byName,
  rate: (a, b) => b.rate - a.rate,
  errors: (a, b) => errorRate(b) - errorRate(a),
  median: (a, b) => (b.median_ms ?? -1) - (a.median_ms ?? -1),
  p95: (a, b) => (b.p95_ms ?? -1) - (a.p95_ms ?? -1),
  cores: (a, b) => (b.usage?.cores ?? -1) - (a.usage?.cores ?? -1),
  memory: (a, b) => (b.usage?.memory ?? -1) - (a.usage?.memory ?? -1),
};
const COLUMNS = [
  ["name", "Name"], ["state", "Status"], ["rate", "Calls/s"], ["errors", "Errors"],
  ["median", "p50"], ["p95", "p95"],
];
// Only a swarm is measured.
const USAGE_COLUMNS = [["cores", "Cores"], ["memory", "Memory"]];

export const FUNCTION_LIST_QUERY = ["page", { do: "functions" }];

const GROUPS = [["", "All", () => true], ["look", "Need attention", isUnhealthy], ["public", "Public", isExposed], ["quiet", "Unused", (fn) => has(fn, "quiet")]];
// With fewer functions, the buttons for `GROUPS` are hidden.
const MIN_FUNCTIONS_FOR_GROUPS = 10;

export function FunctionsPage({ query, me }) {
  const { value, error, isStale } = useQuery(...FUNCTION_LIST_QUERY, 2);
  const filter = query.get("filter") ?? "", setFilter = (filter) => setParams({ filter });
  const order = Object.hasOwn(ORDERS, query.get("order")) ? query.get("order") : "state", setOrder = (order) => setParams({ order });
  const [group, , isInGroup] = GROUPS.find(([id]) => id === query.get("show")) ?? GROUPS[0];
  useEffect(() => {
    const unhealthy = value?.functions.filter(isUnhealthy).length;
    document.title = unhealthy ? `(${unhealthy}) Funker` : "Funker";
  }, [value]);
  const field = useRef();
  useEffect(() => {
    const focusOnSlash = (event) => {
      if (event.key !== "/" || event.target.matches("input, textarea")) return;
      event.preventDefault();
      field.current?.focus();
    };
    addEventListener("keydown", focusOnSlash);
    return () => removeEventListener("keydown", focusOnSlash);
  }, []);
  if (!value) return html`<${Placeholder} title="Functions" error=${error} />`;
  const all = isStale ? value.functions.map((fn) => ({ ...fn, ...UNKNOWN })) : value.functions;
  if (!all.length) return me.may.all ? html`<${Welcome} />` : html`<h1>Functions</h1><p class="empty">Your key may call none of them.</p>`;
  const needle = filter.toLowerCase();
  const matches = (fn) => fn.name.toLowerCase().includes(needle) || fn.http?.host?.includes(needle) || (needle === "public" && isExposed(fn)) || fn.preview?.toLowerCase() === needle || fn.troubles.some((condition) => condition.says.toLowerCase().includes(needle));
  const visible = (needle || group ? all.filter(isInGroup).filter(matches) : collapsePreviews(all, setFilter)).sort(ORDERS[order]);
  const open = (event) => {
    if (event.key === "Enter" && visible.length && !visible[0].show) location.hash = `#/function/${visible[0].name}`;
  };
  return html`
    <div class="head">
      <div>
        <h1>${headline(all)}</h1>
        <p class="soft">${totals(all)}${savings(all)}</p>
      </div>
      ${all.length > 1 && html`<input ref=${field} type="search" placeholder="Filter" aria-label="Filter functions" aria-keyshortcuts="/"
        value=${filter} onInput=${(event) => setFilter(event.target.value)} onKeyDown=${open} />`}
    </div>
    ${(all.length >= MIN_FUNCTIONS_FOR_GROUPS || group) && html`<${ToggleGroup} label="Function groups" value=${group} onChange=${(show) => setParams({ show })}
      choices=${GROUPS.map(([id, text, isIn]) => [id, `${text} ${all.filter(isIn).length.toLocaleString()}`])} />`}
    ${visible.length
      ? html`<${Table} visible=${visible} order=${order} setOrder=${setOrder} hasUsage=${all.some((fn) => fn.usage)} me=${me} />`
      : html`<p class="empty">${filter ? `No function has “${filter}” in its name, host name or status.` : "No functions."}</p>`}`;
}

// Collapses each preview environment into one expandable row, so that previews don't bury production.
function collapsePreviews(all, setFilter) {
  const groups = Map.groupBy(all.filter((fn) => fn.preview), (fn) => fn.preview);
  const lines = [...groups].map(([name, functions]) => {
    const sum = (field) => functions.reduce((total, fn) => total + fn[field], 0);
    const unhealthy = functions.filter(isUnhealthy), { expires } = functions[0];
    const says = `${sum("wanted") ? "Preview" : functions.some((fn) => has(fn, "stopped")) ? "Preview, stopped" : "Preview, asleep"}${expires ? `. Expires ${until(expires)}` : ""}`;
    const troubles = unhealthy.map((fn) => ({ level: fn.level, cause: fn.name, says: `${fn.troubles[0].says}: ${fn.name}` }));
    return {
      ...Object.fromEntries(["rate", "calls", "errors", "running", "wanted"].map((field) => [field, sum(field)])),
      name, line: [], level: unhealthy[0]?.level ?? (sum("wanted") ? "ok" : "idle"), show: () => setFilter(name),
      troubles: [...troubles, { level: "soft", says }],
    };
  });
  return [...all.filter((fn) => !fn.preview), ...lines];
}

function headline(all) {
  const unhealthy = all.filter(isUnhealthy).length, failed = all.filter(hasFailed).length;
  const noun = all.every(isApp) ? "app" : "function";
  const total = count(all.length, noun, noun === "function" && all.some(isApp) ? "apps and functions" : undefined);
  if (!unhealthy && failed) return all.length === 1 ? `Your ${noun} had failed calls` : `${failed} of ${total} had failed calls`;
  for (const [kind, state] of NOT_OK) {
    const number = all.filter((fn) => has(fn, kind)).length;
    if (!unhealthy && number) return all.length === 1 ? `Your ${noun} is ${state}` : `${number} of ${total} ${number === 1 ? "is" : "are"} ${state}`;
  }
  if (!unhealthy) return all.length === 1 ? `Your ${noun} is OK` : `All ${total} are OK`;
  return `${unhealthy} of ${total} ${unhealthy === 1 ? "needs" : "need"} attention`;
}

function totals(all) {
  const sum = (name) => all.reduce((total, fn) => total + fn[name], 0);
  if (!sum("calls")) return "No calls of the current versions in the last 5 minutes";
  return `${rate(sum("rate"))} calls per second. In the last 5 minutes, ${sum("errors") ? percent(sum("errors") / sum("calls")) : "none"} of the current versions’ calls failed`;
}

function savings(all) {
  const saved = all.reduce((total, fn) => total + (fn.usage?.sleep_memory ?? 0), 0);
  return saved ? `. Sleep saves about ${bytes(saved)} of memory now` : "";
}

function Table({ visible, order, setOrder, hasUsage, me }) {
  const heading = ([id, text]) => html`
    <span role="columnheader" class=${id} aria-sort=${order === id ? (id === "name" || id === "state" ? "ascending" : "descending") : undefined}>
      <button class="plain" onClick=${() => setOrder(id)}>${text}</button></span>`;
  const { ref, first, last, before, after } = useVirtualList(visible.length);
  return html`
    <div class="functions ${hasUsage ? "has-usage" : ""}" role="table" aria-label="Functions" aria-rowcount=${visible.length + 1}>
      <div role="rowgroup">
        <div role="row" class="heads" aria-rowindex="1">
          ${COLUMNS.map(heading)}
          <span role="columnheader" class="line">p50, 15 min</span>
          <span role="columnheader" class="replicas">Replicas</span>
          ${hasUsage && USAGE_COLUMNS.map(heading)}
        </div>
      </div>
      <div role="rowgroup" ref=${ref} style=${{ paddingTop: before, paddingBottom: after }}>
        ${visible.slice(first, last).map((fn, n) => html`<${Row} key=${fn.name} fn=${fn} rowIndex=${first + n + 2} hasUsage=${hasUsage} me=${me} />`)}
      </div>
    </div>`;
}

function Row({ fn, rowIndex, hasUsage, me }) {
  const isSlow = has(fn, "slow");
  return html`
    <div role="row" aria-rowindex=${rowIndex} class="row is-${fn.level}">
      <span role="cell" class="name">${fn.show
        ? html`<button class="plain" title="Show the functions of ${fn.name}" onClick=${fn.show}>${fn.name}</button>`
        : html`<a href="#/function/${fn.name}" title=${fn.name}>${fn.name}</a>`}
        ${fn.http && html`<span class="address soft"><${Url} fn=${fn} me=${me} /><${PublicTag} fn=${fn} /></span>`}</span>
      <span role="cell" class="state"><${Conditions} troubles=${fn.troubles} /></span>
      <span role="cell" class="rate">${fn.rate ? rate(fn.rate) : "–"}</span>
      <span role="cell" class="errors ${fn.errors && fn.level === "bad" ? "failing" : ""}">${fn.errors ? percent(errorRate(fn)) : fn.calls ? "0" : "–"}</span>
      <span role="cell" class="median ${isSlow ? "slow" : ""}">${duration(fn.median_ms)}</span>
      <span role="cell" class="p95">${duration(fn.p95_ms)}</span>
      <span role="cell" class="line"><${Sparkline} values=${fn.line} isSlow=${isSlow} /></span>
      <span role="cell" class="replicas">${fn.running === fn.wanted ? fn.running : `${fn.running} of ${fn.wanted}`}</span>
      ${hasUsage && html`<span role="cell" class="cores">${usedCores(fn.usage)}</span><span role="cell" class="memory">${usedMemory(fn.usage)}</span>`}
    </div>`;
}

// A function's status messages. The name of the function that causes a condition is a link.
function Conditions({ troubles }) {
  if (!troubles.length) return html`<span class="soft">OK</span>`;
  return troubles.map((condition, n) => {
    const { level, cause } = condition, says = localMessage(condition);
    const at = cause ? says.lastIndexOf(cause) : -1;
    const [before, after] = at < 0 ? [says, ""] : [says.slice(0, at), says.slice(at + cause.length)];
    return html`${n > 0 && html`<span class="soft"> · </span>`}<span class=${level === "note" ? "soft" : level} title=${says}>${before}${at >= 0 && html`<a href="#/function/${cause}">${cause}</a>`}${after}</span>`;
  });
}

function Welcome() {
  return html`
    <div class="welcome">
      <h1>No functions yet</h1>
      <p>A function is a directory with a handler. Write one, deploy it, and it is here:</p>
      <pre tabindex="0">mkdir hello
echo 'def handle(name): return f"Hello, {name}!"' > hello/handler.py
funker deploy hello</pre>
    </div>`;
}
