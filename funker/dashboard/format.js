// Figures and times as people say them. `funker/health` writes the sentences about functions. Pure.

export function duration(ms) {
  if (ms == null) return "–";
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  if (ms < 60_000) return `${Math.round(ms / 1000)} s`;
  const minutes = Math.floor(ms / 60_000);
  if (minutes < 60) return `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

// Medians come from counts by size, and may be off by an eighth.
export const about = (ms) => (ms >= 32 ? `≈ ${duration(Number(ms.toPrecision(2)))}` : duration(ms));

// Times are seconds since 1970.
export function ago(at, now = Date.now() / 1000) {
  const gone = Math.round(now - at);
  return gone < 5 ? "just now" : `${gone < 60 ? `${gone} s` : duration(gone * 1000)} ago`;
}

export function until(at, now = Date.now() / 1000) {
  return at - now < 1 ? "now" : `in ${at - now < 60 ? `${Math.round(at - now)} s` : duration((at - now) * 1000)}`;
}

export const seconds = (iso) => Date.parse(iso) / 1000;

export function rate(perSecond) {
  if (!perSecond) return "0";
  if (perSecond >= 100) return Math.round(perSecond).toLocaleString();
  return perSecond >= 0.095 ? perSecond.toFixed(1) : "< 0.1";
}

// Rounded down, as in `funker/health`: 100 % are all. A few are more than 0 %.
export function percent(share) {
  if (share == null) return "–";
  if (share === 0 || share === 1) return `${share * 100} %`;
  return share < 0.01 ? "< 1 %" : `${Math.floor(share * 100 + 1e-9)} %`;
}

export const bytes = (n) => (n == null ? "–" : n < 1e6 ? `${Math.ceil(n / 1000)} kB` : `${Math.round(n / 1e6)} MB`);

export const count = (n, one, many = `${one}s`) => `${n.toLocaleString()} ${n === 1 ? one : many}`;

export const list = (names) => (names.length < 3 ? names.join(" and ") : `${names.slice(0, 2).join(", ")} and ${names.length - 2} more`);

// JavaScript would round long numbers, so they are read as texts with a mark.
const MARK = "\uE000", numbers = /"(?:\\.|[^"\\])*"|-?\d[\d.eE+-]{15,}/g;
export const parse = (text) => JSON.parse(text.replace(numbers, (it) => (it[0] === '"' ? it : `"${MARK}${it}"`)));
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

// What somebody has typed. What is no JSON is a text.
export const asJson = (text) => (isJson(text) ? text : JSON.stringify(text));

// `funker open` makes keys like page-ann-0f3a9c.
export const who = (name) => /^page-(.+)-\w{6}$/.exec(name)?.[1] ?? name;

// An input in a line: `{"cart": "c1", "items": 2}` is «cart c1, items 2».
export function brief(text) {
  try {
    const value = parse(text);
    if (value?.constructor !== Object) return text;
    return Object.entries(value).map(([name, each]) => `${name} ${isText(each) ? each : json(each)}`).join(", ");
  } catch {
    return text ?? "";
  }
}

// JSON laid out for reading; other text as it is.
export function pretty(text) {
  try {
    const value = parse(text);
    return isText(value) ? value : json(value, 2);
  } catch {
    return text;
  }
}
