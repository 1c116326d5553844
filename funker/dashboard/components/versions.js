// A function's version history, with rollback buttons.
import { callBuiltin } from "../api.js";
import { clock } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, count, userName } from "../format.js";
import { html, withInlineCode } from "../html.js";

// How long a rollback is confirmed at the top of the function's view.
const ROLLBACK_NOTICE_S = 900;

// Without `funker up --remote-deploy` the dashboard can't roll back, so it shows the command instead.
export function Rollback({ name, version: { number: version, warnings = [] }, me, reload, main = false }) {
  if (!me.may.deploy) return main && html`<${Copy} text="funker rollback ${name} ${version}" />`;
  const action = () => callBuiltin("fleet", { do: "rollback", name, version, message: "from the dashboard" }).then(reload);
  const notes = warnings.map((text) => ` Note: ${text}.`).join("");
  return html`<${Confirm} main=${main} text=${main ? `Roll back to version ${version}` : "Roll back"} confirmText="Roll back"
    prompt="Roll back to version ${version}?${notes} Calls wait until it is ready." done="Rolled back to version ${version}" action=${action} />`;
}

// The state of the current or latest rollout, unless the list of versions says it all.
function RolloutState({ rollout: { phase, outcome, deadline, summary } }) {
  if (outcome === "kept" || outcome === "rolled_back") return null; // a rollback has its own banner
  const until = phase === "watching" ? ` until ${clock(deadline)}` : "";
  return html`<p class="soft rollout" role="status">${withInlineCode(`${summary}${until}.`)}</p>`;
}

function Description({ version: { repeats, message, commit, subject } }) {
  const note = repeats ? `Rollback to ${repeats}` : message !== subject && message;
  if (!note && !commit) return html`<p>No message</p>`;
  return html`
    ${note && html`<p>${note}</p>`}
    ${commit && html`<p><code class="soft" title=${commit.endsWith("+") ? "With uncommitted changes" : ""}>${commit}</code> ${subject}</p>`}`;
}

// Confirms a recent rollback, and says how the restored version is doing.
export function RollbackNotice({ fn }) {
  const [current] = fn.versions ?? [];
  if (!current?.repeats || current.is_abort || Date.now() / 1000 - current.at > ROLLBACK_NOTICE_S) return null;
  if (fn.troubles.some(({ kind }) => kind === "rollback")) return null; // an automatic rollback has its own message
  return html`
    <div class="problem done" role="status">
      <div>
        <p class="message">Rolled back to version ${current.repeats}</p>
        <p>${current.by ? `By ${userName(current.by)} at` : "At"} ${clock(current.at, { isBrief: true })}. ${health(fn)}</p>
      </div>
    </div>`;
}

function health({ level, running, wanted, calls, errors }) {
  const replicas = wanted ? `${running === wanted ? "" : `${running} of `}${count(wanted, "replica")} ${wanted === 1 ? "is" : "are"} running.` : "";
  if (level === "bad" || errors) return replicas;
  return `${replicas} ${calls ? "No recent call of the restored version has failed." : "The restored version has had no recent calls."}`;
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
              <${Description} version=${version} />
              <p class="soft" title=${clock(version.at)}>${[n === 0 && "current", version.given_up && "aborted", ago(version.at), userName(version.by ?? "")].filter(Boolean).join(" · ")}</p>
            </div>
            ${n > 0 && !version.given_up && version.number !== fn.versions[0].repeats && html`<${Rollback} name=${fn.name} version=${version} me=${me} reload=${reload} />`}
          </li>`)}
      </ol>
      ${!me.may.deploy && fn.versions.length > 1 && html`<p class="soft hint">To roll back: <code>funker rollback ${fn.name} VERSION</code>. Buttons appear here after <code>funker up --remote-deploy</code>.</p>`}
    </section>`;
}
