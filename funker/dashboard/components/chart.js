// A time series chart. uPlot is loaded when the first chart is shown.
import { useEffect, useRef } from "preact/hooks";
import { day, hour } from "../clock.js";
import { html } from "../html.js";

const HEIGHT = 156;
const DAY_S = 86_400;
const style = { rel: "stylesheet", href: "/page/vendor/uPlot.min.css" };
document.head.append(Object.assign(document.createElement("link"), style));
const isDark = matchMedia("(prefers-color-scheme: dark)");

// `series` are `{values, color, fill, kind: "line" | "bars" | "steps"}`, and `marks` are `{at, text}` annotations, newest first.
// `format` formats the y axis. `onHover` receives the index of the point under the pointer, or null.
// `onSelect` receives the first and last index of a click or drag.
export function Chart({ at, series, marks, format, onHover, onSelect, label }) {
  const box = useRef(), plot = useRef(), latest = useRef({});
  latest.current = { marks, onHover, onSelect, data: [at, ...series.map((line) => line.values)] };
  useEffect(() => {
    let resizeObserver;
    const draw = async () => {
      const { default: UPlot } = await import("uplot");
      if (!box.current) return; // unmounted, but the effect's cleanup hasn't run yet
      plot.current?.destroy();
      plot.current = new UPlot(options(UPlot, box.current, series, format, latest), latest.current.data, box.current);
      resizeObserver ??= new ResizeObserver(([entry]) => plot.current.setSize({ width: entry.contentRect.width, height: HEIGHT }));
      resizeObserver.observe(box.current);
    };
    draw();
    isDark.addEventListener("change", draw);
    return () => {
      isDark.removeEventListener("change", draw);
      resizeObserver?.disconnect();
      plot.current?.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData(latest.current.data));
  return html`<div class="chart" ref=${box} role="img" aria-label=${label}></div>`;
}

// Resolves a CSS custom property to a color, because a canvas can't use `var()`.
function color(box, token) {
  const probe = box.appendChild(document.createElement("i"));
  probe.style.color = `var(--${token})`;
  const computed = getComputedStyle(probe).color;
  probe.remove();
  return computed;
}

function options(UPlot, box, series, format, latest) {
  const [soft, line, ink] = ["soft", "line", "ink"].map((token) => color(box, token));
  const font = `11px ${getComputedStyle(box).fontFamily}`;
  const axis = { stroke: soft, font, ticks: { show: false }, grid: { stroke: line, width: 1 } };
  const ticks = (plot, splits) => {
    const isLong = plot.scales.x.max - plot.scales.x.min > 2 * DAY_S;
    return splits.map((at) => (plot.valToPos(at, "x") < 16 ? "" : isLong ? day(at) : hour(at)));
  };
  return {
    width: box.clientWidth,
    height: HEIGHT,
    padding: [18, 0, 0, 0],
    legend: { show: false },
    cursor: { sync: { key: "minutes" }, points: { show: false }, drag: { x: true, setScale: false }, y: false },
    scales: {
      x: { range: (plot, from, to) => [from - step(plot) / 2, to + step(plot) / 2] },
      y: { range: (plot) => [0, series[0].kind === "steps" ? Math.max(MIN_Y_MAX, 1.1 * Math.max(...plot.data[1])) : yMax(plot.data.slice(1))] },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 24, space: 72, values: ticks },
      { ...axis, side: 1, size: 48, space: 36, values: (_, splits) => splits.map(format) },
    ],
    series: [
      {},
      ...series.map(({ color: token, fill, kind }) => ({
        stroke: color(box, token),
        width: kind === "bars" ? 0 : 1.5,
        fill: kind === "bars" ? color(box, token) : fill && color(box, fill),
        paths: { bars: UPlot.paths.bars({ size: [0.7, 12] }), steps: UPlot.paths.stepped({ align: 1 }) }[kind],
        points: { show: false, filter: kind === "bars" ? null : isolatedPoints, size: 5, width: 0, fill: color(box, token) },
        spanGaps: false,
      })),
    ],
    hooks: {
      draw: [(plot) => drawMarks(plot, latest.current.marks, ink, font)],
      ready: [(plot) => listen(plot, latest)],
      setCursor: [(plot) => latest.current.onHover(plot.cursor.idx ?? null)],
    },
  };
}

function listen(plot, latest) {
  const point = (event) => plot.posToIdx(event.clientX - plot.over.getBoundingClientRect().left);
  plot.over.addEventListener("mousedown", (down) => {
    const mark = (up) => plot.over.isConnected && latest.current.onSelect(...[point(down), point(up)].sort((a, b) => a - b));
    if (down.button === 0) addEventListener("mouseup", mark, { once: true });
  });
}

// Returns the indexes of points without neighbours, which a line wouldn't show.
function isolatedPoints({ data }, series) {
  const values = data[series], indexes = [];
  values.forEach((value, n) => value != null && values[n - 1] == null && values[n + 1] == null && indexes.push(n));
  return indexes.length ? indexes : null;
}

const step = ({ data: [at] }) => (at.length > 1 ? at[1] - at[0] : 60);

// The lowest maximum of the y axis. Below it, rounded tick labels would repeat.
const MIN_Y_MAX = 4;

// Returns the maximum of the y axis. A single outlier is clipped, so that it doesn't flatten all other points.
// Two consecutive high points are shown in full.
function yMax(series) {
  const positive = series.map((values) => values.filter((value) => value > 0));
  const steady = positive.flatMap((values) => values.map((value, n) => Math.min(value, Math.max(values[n - 1] ?? 0, values[n + 1] ?? 0) || value)));
  return Math.max(MIN_Y_MAX, 1.1 * Math.min(Math.max(0, ...positive.flat()), 3 * Math.max(0, ...steady)));
}

function drawMarks({ ctx, bbox, valToPos, scales }, marks, ink, font) {
  const ratio = devicePixelRatio;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = ink;
  ctx.lineWidth = ratio;
  ctx.font = font.replace("11px", `${11 * ratio}px`);
  ctx.setLineDash([3 * ratio, 3 * ratio]);
  let labelLimit = bbox.left + bbox.width; // newest first; overlapping labels move left
  for (const { at, text } of marks) {
    if (at < scales.x.min || at > scales.x.max) continue;
    const x = Math.round(valToPos(at, "x", true)) + 0.5;
    ctx.beginPath();
    ctx.moveTo(x, bbox.top - 14 * ratio);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
    const isLeft = x + 28 * ratio > labelLimit, end = Math.min(x, labelLimit);
    labelLimit = isLeft ? end - 24 * ratio : x;
    ctx.textAlign = isLeft ? "right" : "left";
    ctx.fillText(text, end + (isLeft ? -4 : 4) * ratio, bbox.top - 6 * ratio);
  }
  ctx.restore();
}
