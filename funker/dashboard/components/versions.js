// A function's version history, with rollback buttons.
import { callBuiltin } from "../api.js";
import { clock } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, userName } from "../format.js";
import { html, withInlineCode } from "../html.js";

// Without `funker up --remote-deploy` the dashboard can't roll back, so it shows the command instead.
export function Rollback({ name, version: { number: version, opens = [] }, me, reload, main = false }) {
  if (!me.may.deploy) return main && html`<${Copy} text="funker rollback ${name} ${version}" />`;
  const action = () => callBuiltin("fleet", { do: "rollback", name, version, message: "from the dashboard" }).then(reload);
  const warning = opens.length ? ` This opens ${name} again: ${opens.join("; ")}.` : "";
  return html`<${Confirm} main=${main} text=${main ? `Roll back to version ${version}` : "Roll back"} confirmText="Roll back"
    prompt="Roll back to version ${version}?${warning} Calls wait until it is ready." done="Rolled back to version ${version}" action=${action} />`;
}

// The state of the current or latest rollout, unless the list of versions says it all.
function RolloutState({ rollout: { phase, outcome, deadline, summary } }) {
  if (outcome === "kept" || outcome === "rolled_back") return null; // a rollback has its own banner
  const until = phase === "watching" ? ` until ${clock(deadline)}` : "";
  return html`<p class="soft rollout" role="status">${withInlineCode(`${summary}${until}.`)}</p>`;
}

export function Versions({ fn, me, reload }) {
  if (!fn.versions?.length) return null;
  return html`
    <section>
      <h2>Versions</h2>
      ${fn.rollout && html`<${RolloutState} rollout=${fn.rollout} />`}
      <ol class="versions">
        ${fn.versions.map((version, n) => html`
          <li key=${version.number}>
            <b>${version.number}</b>
            <div>
              <p>${version.repeats ? `Rollback to ${version.repeats}` : version.message || "No message"}</p>
              <p class="soft" title=${clock(version.at)}>${[n === 0 && "current", version.given_up && "aborted", ago(version.at), userName(version.by ?? "")].filter(Boolean).join(" · ")}</p>
            </div>
            ${n > 0 && !version.given_up && version.number !== fn.versions[0].repeats && html`<${Rollback} name=${fn.name} version=${version} me=${me} reload=${reload} />`}
          </li>`)}
      </ol>
      ${!me.may.deploy && fn.versions.length > 1 && html`<p class="soft hint">To roll back: <code>funker rollback ${fn.name} VERSION</code></p>`}
    </section>`;
}
