// Formats numbers, durations and JSON for display. Status messages come from `funker/telemetry`. Pure.

export function duration(ms) {
  if (ms == null) return "–";
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  if (ms < 60_000) return `${Math.round(ms / 1000)} s`;
  const minutes = Math.floor(ms / 60_000);
  if (minutes < 60) return `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

// Formats a percentile. It comes from a histogram, so it may be off by an eighth.
export const approximate = (ms) => (ms >= 32 ? `≈ ${duration(Number(ms.toPrecision(2)))}` : duration(ms));

// `at` and `now` are Unix time in seconds.
export function age(at, now = Date.now() / 1000) {
  const elapsedS = Math.max(0, Math.round(now - at));
  return elapsedS < 60 ? `${elapsedS} s` : duration(elapsedS * 1000);
}

export const ago = (at, now = Date.now() / 1000) => (Math.round(now - at) < 5 ? "just now" : `${age(at, now)} ago`);

export function until(at, now = Date.now() / 1000) {
  return at - now < 1 ? "now" : `in ${at - now < 60 ? `${Math.round(at - now)} s` : duration((at - now) * 1000)}`;
}

export const seconds = (iso) => Date.parse(iso) / 1000;

export function rate(perSecond) {
  if (!perSecond) return "0";
  if (perSecond >= 100) return Math.round(perSecond).toLocaleString();
  return perSecond >= 0.095 ? perSecond.toFixed(1) : "< 0.1";
}

// Rounds down, as `funker/telemetry` does, so that 100 % means all. Only zero is shown as 0 %.
export function percent(fraction) {
  if (fraction == null) return "–";
  if (fraction === 0 || fraction === 1) return `${fraction * 100} %`;
  return fraction < 0.01 ? "< 1 %" : `${Math.floor(fraction * 100 + 1e-9)} %`;
}

export const bytes = (n) => (n == null ? "–" : n < 1e6 ? `${Math.ceil(n / 1000)} kB` : n < 1e9 ? `${Math.round(n / 1e6)} MB` : `${(n / 1e9).toFixed(1)} GB`);

// A sum that lacks the replicas of a node gets a plus sign.
const mark = (usage) => (usage.is_partial ? "+" : "");
export const usedCores = (usage) => (usage?.cores == null ? "–" : usage.cores.toFixed(2) + mark(usage));
export const usedMemory = (usage) => (usage?.memory ? bytes(usage.memory) + mark(usage) : "–");

export const sum = (values) => values.reduce((total, value) => total + value, 0);

export const count = (n, singular, plural = `${singular}s`) => `${n.toLocaleString()} ${n === 1 ? singular : plural}`;

export const list = (names) => (names.length < 3 ? names.join(" and ") : `${names.slice(0, 2).join(", ")} and ${names.length - 2} more`);

// JavaScript would round large numbers, so they are parsed into strings with a marker prefix.
const MARK = "\uE000", numbers = /"(?:\\.|[^"\\])*"|-?\d[\d.eE+-]{15,}/g;
export const parse = (text) => JSON.parse(text.replace(numbers, (token) => (token[0] === '"' ? token : `"${MARK}${token}"`)));
export const json = (value, indent) => JSON.stringify(value, null, indent).replace(/"\uE000([^"]*)"/g, "$1");
const isText = (value) => typeof value === "string" && value[0] !== MARK;

export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// Converts user input to JSON. Input that isn't valid JSON becomes a string.
export const asJson = (text) => (isJson(text) ? text : JSON.stringify(text));

// Extracts the user from the key names that `funker open` creates, such as page-ann-0f3a9c.
export const userName = (name) => /^page-(.+)-\w{6}$/.exec(name)?.[1] ?? name;

// Summarizes an input in one line: `{"cart": "c1", "items": 2}` becomes "cart c1, items 2".
export function brief(text) {
  try {
    const value = parse(text);
    if (value?.constructor !== Object) return text;
    return Object.entries(value).map(([name, item]) => `${name} ${isText(item) ? item : json(item)}`).join(", ");
  } catch {
    return text ?? "";
  }
}

// Pretty-prints JSON. Other text is returned unchanged.
export function pretty(text) {
  try {
    const value = parse(text);
    return isText(value) ? value : json(value, 2);
  } catch {
    return text;
  }
}
