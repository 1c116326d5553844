// A function's replicas with their nodes, ages and errors, and the button that restarts them.
import { useState } from "preact/hooks";
import { callBuiltin } from "../api.js";
import { clock } from "../clock.js";
import { Confirm } from "./confirm.js";
import { age, count } from "../format.js";
import { html } from "../html.js";

const COLLAPSED_ROWS = 8;
// The length to which the ID in a replica's name is shortened.
const ID_CHARS = 8;
const GATEWAY_TIMEOUT = 504;

export function ReplicaList({ fn, reload }) {
  const [isExpanded, setExpanded] = useState(false);
  if (!fn.replicas) return null;
  const rows = isExpanded ? fn.replicas : fn.replicas.slice(0, COLLAPSED_ROWS);
  return html`
    <section class="replica-list">
      <div class="head">
        <h2>${count(fn.replicas.length, "replica")}</h2>
        ${!fn.adopted && fn.wanted > 0 && html`<${Restart} fn=${fn} reload=${reload} />`}
      </div>
      ${rows.length > 0 && html`
        <table>
          <thead><tr><th>Replica</th><th>Node</th><th>Status</th><th class="took">Age</th><th class="took">Errors, 5 min</th></tr></thead>
          <tbody>${rows.map((replica) => html`<${Replica} key=${replica.name} replica=${replica} />`)}</tbody>
        </table>`}
      ${rows.length < fn.replicas.length && html`<button class="plain link more" onClick=${() => setExpanded(true)}>Show all</button>`}
    </section>`;
}

function Replica({ replica: { name, node, state, since, errors, problem } }) {
  const [, slot, id] = /([^.]+)\.([^.]+)$/.exec(name) ?? [];
  return html`
    <tr>
      <td title=${name}><code>${id ? `${slot}.${id.slice(0, ID_CHARS)}` : name}</code></td>
      <td>${node || "–"}</td>
      <td class=${problem || state === "unresponsive" ? "bad" : "soft"}>${problem || state}</td>
      <td class="took" title=${since ? `Started ${clock(since)}` : ""}>${since ? age(since) : "–"}</td>
      <td class="took ${errors ? "bad" : "soft"}">${errors.toLocaleString()}</td>
    </tr>`;
}

function Restart({ fn, reload }) {
  const action = async () => {
    const { replicas } = await callBuiltin("fleet", { do: "restart", name: fn.name }).catch((error) => {
      throw error.status === GATEWAY_TIMEOUT ? new Error("The restart is still in progress. The list shows the replicas’ ages") : error;
    });
    reload();
    return replicas ? `Restarted ${count(replicas, "replica")}` : "No replica was running";
  };
  const effect = fn.settings?.http.stop_first ? "Requests wait until the new replica is ready." : "Replicas are replaced only if a new one starts.";
  return html`<${Confirm} text="Restart" prompt="Restart ${fn.name}? ${effect}" action=${action} />`;
}
