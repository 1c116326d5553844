// Splits log text at ANSI escape sequences into styled spans. Pure.

// Matches control sequences (group 1 has the parameters, group 2 the command), operating system commands
// such as links, and two-character escapes.
const ESCAPE = /\x1b(?:\[([0-?]*)[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[()]?[0-~]?)/g;
// The class of each basic color. Black and white keep the text's color, or one theme couldn't show them.
const COLORS = ["", "red", "green", "yellow", "blue", "magenta", "cyan", ""];
// The number of parameters that follow 38 or 48, by the first of them: a palette index, or red, green and blue.
const EXTENDED_COLOR_LENGTHS = { 5: 2, 2: 4 };

export const stripAnsi = (text) => text.replace(ESCAPE, "");

// Returns `{text, classes}` for each span. Only basic colors, bold and faint are shown; other sequences are dropped.
export function ansiSpans(text) {
  const spans = [];
  let style = {}, start = 0;
  const add = (end) => {
    const classes = [style.color, style.weight].filter(Boolean).map((name) => `ansi-${name}`).join(" ");
    if (end > start) spans.push({ text: text.slice(start, end), classes });
  };
  for (const match of text.matchAll(ESCAPE)) {
    add(match.index);
    start = match.index + match[0].length;
    if (match[2] === "m") style = applied(style, match[1].split(";").map(Number));
  }
  add(text.length);
  return spans;
}

function applied(style, codes) {
  let { color, weight } = style;
  for (let n = 0; n < codes.length; n++) {
    const code = codes[n];
    if (code === 0 || code === 38 || code === 39) color = "";
    if (code === 0 || code === 22) weight = "";
    if (code === 1 || code === 2) weight = code === 1 ? "bold" : "faint";
    if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) color = COLORS[code % 10];
    if (code === 38 || code === 48) n += EXTENDED_COLOR_LENGTHS[codes[n + 1]] ?? 0;
  }
  return { color, weight };
}
