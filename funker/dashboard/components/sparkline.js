// A sparkline with one value per minute. Null values leave gaps.
import { html } from "../html.js";

const WIDTH = 88;
const HEIGHT = 20;

export function Sparkline({ values, isSlow }) {
  const present = values.filter((value) => value != null);
  const yMax = Math.max(...present, 2 * Math.min(...present), 1); // a flat line is drawn at half height
  const x = (n) => ((n / (values.length - 1)) * (WIDTH - 2) + 1).toFixed(1);
  const y = (value) => (HEIGHT - 2 - (value / yMax) * (HEIGHT - 4)).toFixed(1);
  let path = "", isOn = false;
  values.forEach((value, n) => {
    if (value != null) path += `${isOn ? "L" : "M"}${x(n)} ${y(value)}${isOn ? "" : "h1"}`;
    isOn = value != null;
  });
  return html`<svg class="spark ${isSlow ? "slow" : ""}" width=${WIDTH} height=${HEIGHT} aria-hidden="true"><path d=${path} /></svg>`;
}
