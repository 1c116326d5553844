// A small line without axes: one value a minute, null where there was none.
import { html } from "../html.js";

const WIDTH = 88, HEIGHT = 20;

export function Spark({ values, isSlow }) {
  const known = values.filter((value) => value != null);
  const most = Math.max(...known, 2 * Math.min(...known), 1); // what is steady runs in the middle
  const x = (n) => ((n / (values.length - 1)) * (WIDTH - 2) + 1).toFixed(1);
  const y = (value) => (HEIGHT - 2 - (value / most) * (HEIGHT - 4)).toFixed(1);
  let path = "", isOn = false;
  values.forEach((value, n) => {
    if (value != null) path += `${isOn ? "L" : "M"}${x(n)} ${y(value)}${isOn ? "" : "h1"}`;
    isOn = value != null;
  });
  return html`<svg class="spark ${isSlow ? "slow" : ""}" width=${WIDTH} height=${HEIGHT} aria-hidden="true"><path d=${path} /></svg>`;
}
