// A function's versions, and going back to one.
import { ask } from "../api.js";
import { clock } from "../clock.js";
import { Confirm } from "./confirm.js";
import { Copy } from "./copy.js";
import { ago, who } from "../format.js";
import { html } from "../html.js";

// Without `funker up --remote-deploy` the page can't change functions, so it shows the command.
export function GoBack({ name, version, me, reload, main = false }) {
  if (!me.may.deploy) return main && html`<${Copy} text="funker rollback ${name} ${version}" />`;
  const act = () => ask("fleet", { do: "rollback", name, version, message: "from the page" }).then(reload);
  return html`<${Confirm} main=${main} text=${main ? `Go back to version ${version}` : "Go back"} yes="Go back"
    sure="Go back to version ${version}? Calls wait until it is up." done="Version ${version} runs again" act=${act} />`;
}

export function Versions({ it, me, reload }) {
  if (!it.versions?.length) return null;
  return html`
    <section>
      <h2>Versions</h2>
      <ol class="versions">
        ${it.versions.map((each, n) => html`
          <li key=${each.number}>
            <b>${each.number}</b>
            <div>
              <p>${each.repeats ? `Back to ${each.repeats}` : each.message || "No note"}</p>
              <p class="soft" title=${clock(each.at)}>${[n === 0 && "runs now", each.given_up && "given up", ago(each.at), who(each.by ?? "")].filter(Boolean).join(" · ")}</p>
            </div>
            ${n > 0 && !each.given_up && each.number !== it.versions[0].repeats && html`<${GoBack} name=${it.name} version=${each.number} me=${me} reload=${reload} />`}
          </li>`)}
      </ol>
      ${!me.may.deploy && it.versions.length > 1 && html`<p class="soft hint">To go back: <code>funker rollback ${it.name} VERSION</code></p>`}
    </section>`;
}
