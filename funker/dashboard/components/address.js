// Where a function is served over HTTP, and whether it is public.
import { html } from "../html.js";

export const isApp = (fn) => Boolean(fn.http?.port);

// Returns the best URL for a browser. Without `funker up --https`, it has the dashboard's own scheme and port.
function urlOf({ name, http = {} }, me, host = http.host) {
  const { protocol, hostname, port, origin } = location, path = http.path ?? "";
  if (host && me.https_port) return `https://${host}${me.https_port === 443 ? "" : `:${me.https_port}`}${path}/`;
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(hostname);
  if (!host && !(isLocal && http.port)) return `${origin}/function/${name}${http.port ? "/" : ""}`;
  return `${protocol}//${host ?? `${name}.localhost`}${port && `:${port}`}${path}/`;
}

// Only a web app's URL is a link, because opening that of a function would call it.
export function Url({ fn, me, host }) {
  const url = urlOf(fn, me, host), text = url.replace(/^https?:\/\/|\/$/g, "");
  return isApp(fn) ? html`<a class="url" href=${url} title=${url} target="_blank" rel="noreferrer">${text}</a>` : html`<span class="url" title=${url}>${text}</span>`;
}

export function PublicTag({ fn: { http = {} } }) {
  if (http.allow_ips) return html`<span class="tag" title=${accessText({ http })}>some addresses</span>`;
  if (http.public) return html`<span class="tag" title="Anyone can open it, without a key">public</span>`;
  return http.open_paths ? html`<span class="tag" title="Public: ${http.open_paths.join(", ")}">partly public</span>` : null;
}

export function accessText({ http = {} }) {
  const access = http.public ? "public" : http.open_paths ? `requires a key, except for ${http.open_paths.join(", ")}` : "requires a key";
  return http.allow_ips ? `${access}, only from ${http.allow_ips.join(", ")}` : access;
}
