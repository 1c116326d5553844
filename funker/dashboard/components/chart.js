// A graph over time: uPlot, which is loaded with the first one.
import { useEffect, useRef } from "preact/hooks";
import { day, hour } from "../clock.js";
import { html } from "../html.js";

const HEIGHT = 156, DAY_S = 86_400;
const style = { rel: "stylesheet", href: "/page/vendor/uPlot.min.css" };
document.head.append(Object.assign(document.createElement("link"), style));
const isDark = matchMedia("(prefers-color-scheme: dark)");

// `series` are `{values, color, kind: "line" | "bars"}`, `marks` are `{at, text}`, newest first, and
// `format` is for the axis. `onPlace` hears which point the pointer is at, or null, and `onMark`
// the first and the last point of a click or drag.
export function Chart({ at, series, marks, format, onPlace, onMark, label }) {
  const box = useRef(), plot = useRef(), now = useRef({});
  now.current = { marks, onPlace, onMark, data: [at, ...series.map((each) => each.values)] };
  useEffect(() => {
    let watch;
    const draw = async () => {
      const { default: UPlot } = await import("uplot");
      if (!box.current) return; // the visitor has left; the effect is cleaned up only later
      plot.current?.destroy();
      plot.current = new UPlot(options(UPlot, box.current, series, format, now), now.current.data, box.current);
      watch ??= new ResizeObserver(([entry]) => plot.current.setSize({ width: entry.contentRect.width, height: HEIGHT }));
      watch.observe(box.current);
    };
    draw();
    isDark.addEventListener("change", draw);
    return () => {
      isDark.removeEventListener("change", draw);
      watch?.disconnect();
      plot.current?.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData(now.current.data));
  return html`<div class="chart" ref=${box} role="img" aria-label=${label}></div>`;
}

// A canvas needs the color itself, not the name of a token.
function color(box, token) {
  const probe = box.appendChild(document.createElement("i"));
  probe.style.color = `var(--${token})`;
  const found = getComputedStyle(probe).color;
  probe.remove();
  return found;
}

function options(UPlot, box, series, format, now) {
  const [soft, line, ink] = ["soft", "line", "ink"].map((token) => color(box, token));
  const font = `11px ${getComputedStyle(box).fontFamily}`;
  const axis = { stroke: soft, font, ticks: { show: false }, grid: { stroke: line, width: 1 } };
  const ticks = (plot, found) => {
    const isLong = plot.scales.x.max - plot.scales.x.min > 2 * DAY_S;
    return found.map((at) => (plot.valToPos(at, "x") < 16 ? "" : isLong ? day(at) : hour(at)));
  };
  return {
    width: box.clientWidth,
    height: HEIGHT,
    padding: [18, 0, 0, 0],
    legend: { show: false },
    cursor: { sync: { key: "minutes" }, points: { show: false }, drag: { x: true, setScale: false }, y: false },
    scales: {
      x: { range: (plot, from, to) => [from - step(plot) / 2, to + step(plot) / 2] },
      y: { range: (plot) => [0, top(plot.data.slice(1))] },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 24, space: 72, values: ticks },
      { ...axis, side: 1, size: 48, space: 36, values: (_, found) => found.map(format) },
    ],
    series: [
      {},
      ...series.map(({ color: token, kind }) => ({
        stroke: color(box, token),
        width: kind === "bars" ? 0 : 1.5,
        fill: kind === "bars" ? color(box, token) : undefined,
        paths: kind === "bars" ? UPlot.paths.bars({ size: [0.7, 12] }) : undefined,
        points: { show: false, filter: kind === "bars" ? null : alone, size: 5, width: 0, fill: color(box, token) },
        spanGaps: false,
      })),
    ],
    hooks: {
      draw: [(plot) => drawMarks(plot, now.current.marks, ink, font)],
      ready: [(plot) => listen(plot, now)],
      setCursor: [(plot) => now.current.onPlace(plot.cursor.idx ?? null)],
    },
  };
}

function listen(plot, now) {
  const point = (event) => plot.posToIdx(event.clientX - plot.over.getBoundingClientRect().left);
  plot.over.addEventListener("mousedown", (down) => {
    const mark = (up) => plot.over.isConnected && now.current.onMark(...[point(down), point(up)].sort((a, b) => a - b));
    if (down.button === 0) addEventListener("mouseup", mark, { once: true });
  });
}

// Points without neighbours, of which no line is drawn.
function alone({ data }, series) {
  const values = data[series], places = [];
  values.forEach((value, n) => value != null && values[n - 1] == null && values[n + 1] == null && places.push(n));
  return places.length ? places : null;
}

const step = ({ data: [at] }) => (at.length > 1 ? at[1] - at[0] : 60);

// The lowest end of the scale. With a lower one, the axis would repeat rounded numbers.
const LEAST = 4;

// The end of the scale. One outlier mustn't flatten all other points, so a lone point far above its
// neighbours is cut off. Two high points in a row are an incident.
function top(series) {
  const known = series.map((values) => values.filter((value) => value > 0));
  const steady = known.flatMap((values) => values.map((value, n) => Math.min(value, Math.max(values[n - 1] ?? 0, values[n + 1] ?? 0) || value)));
  return Math.max(LEAST, 1.1 * Math.min(Math.max(0, ...known.flat()), 3 * Math.max(0, ...steady)));
}

function drawMarks({ ctx, bbox, valToPos, scales }, marks, ink, font) {
  const ratio = devicePixelRatio;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = ink;
  ctx.lineWidth = ratio;
  ctx.font = font.replace("11px", `${11 * ratio}px`);
  ctx.setLineDash([3 * ratio, 3 * ratio]);
  let before = bbox.left + bbox.width; // the newest comes first; labels without room move left
  for (const { at, text } of marks) {
    if (at < scales.x.min || at > scales.x.max) continue;
    const x = Math.round(valToPos(at, "x", true)) + 0.5;
    ctx.beginPath();
    ctx.moveTo(x, bbox.top - 14 * ratio);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
    const isLeft = x + 28 * ratio > before, end = Math.min(x, before);
    before = isLeft ? end - 24 * ratio : x;
    ctx.textAlign = isLeft ? "right" : "left";
    ctx.fillText(text, end + (isLeft ? -4 : 4) * ratio, bbox.top - 6 * ratio);
  }
  ctx.restore();
}
