// A function's version history, with rollback buttons.
import { callBuiltin } from "../api.js";
import { clock } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, userName } from "../format.js";
import { html } from "../html.js";

// Without `funker up --remote-deploy` the dashboard can't roll back, so it shows the command instead.
export function Rollback({ name, version, me, reload, main = false }) {
  if (!me.may.deploy) return main && html`<${Copy} text="funker rollback ${name} ${version}" />`;
  const action = () => callBuiltin("fleet", { do: "rollback", name, version, message: "from the dashboard" }).then(reload);
  return html`<${Confirm} main=${main} text=${main ? `Roll back to version ${version}` : "Roll back"} confirmText="Roll back"
    prompt="Roll back to version ${version}? Calls wait until it is ready." done="Rolled back to version ${version}" action=${action} />`;
}

export function Versions({ fn, me, reload }) {
  if (!fn.versions?.length) return null;
  return html`
    <section>
      <h2>Versions</h2>
      <ol class="versions">
        ${fn.versions.map((version, n) => html`
          <li key=${version.number}>
            <b>${version.number}</b>
            <div>
              <p>${version.repeats ? `Rollback to ${version.repeats}` : version.message || "No message"}</p>
              <p class="soft" title=${clock(version.at)}>${[n === 0 && "current", version.given_up && "aborted", ago(version.at), userName(version.by ?? "")].filter(Boolean).join(" · ")}</p>
            </div>
            ${n > 0 && !version.given_up && version.number !== fn.versions[0].repeats && html`<${Rollback} name=${fn.name} version=${version.number} me=${me} reload=${reload} />`}
          </li>`)}
      </ol>
      ${!me.may.deploy && fn.versions.length > 1 && html`<p class="soft hint">To roll back: <code>funker rollback ${fn.name} VERSION</code></p>`}
    </section>`;
}
