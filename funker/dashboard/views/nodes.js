// The machines: what runs where, and what a node lacks.
import { useAnswer } from "../api.js";
import { count } from "../format.js";
import { html } from "../html.js";
import { NothingYet } from "../components/loading.js";

export function NodesPage() {
  const { value: nodes, error } = useAnswer("fleet", { do: "nodes" }, 4);
  if (!nodes) return html`<${NothingYet} title="Nodes" error=${error} />`;
  const bad = nodes.filter((node) => node.state !== "ready" || node.lacks.length).length;
  return html`
    <h1>${bad ? `${bad} of ${count(nodes.length, "node")} ${bad === 1 ? "needs" : "need"} a look` : nodes.length === 1 ? "The only node is ready" : `All ${nodes.length} nodes are ready`}</h1>
    <ul class="nodes">${nodes.map((node) => html`<${Node} key=${node.name} it=${node} />`)}</ul>`;
}

function Node({ it }) {
  const functions = Object.entries(it.functions);
  const replicas = functions.reduce((sum, [, number]) => sum + number, 0);
  const isReady = it.state === "ready";
  return html`
    <li>
      <h2>${it.name} <small class=${isReady ? "" : "bad"}>${[it.role !== "alone" && it.role, isReady ? "ready" : it.state].filter(Boolean).join(" · ")}</small></h2>
      ${it.lacks.map((each) => html`<p class="bad">It lacks ${each}.</p>`)}
      <p class="soft">${replicas ? `${count(replicas, "replica")} of ${count(functions.length, "function")}` : "No function runs here"}</p>
      ${functions.length > 0 && html`<p class="runs">${functions.map(([name, number]) => html`<a href="#/function/${name}">${name}${number > 1 && html` <span class="soft">× ${number}</span>`}</a>`)}</p>`}
      ${it.controller.length > 0 && html`<p class="soft">Funker’s own: ${it.controller.join(", ")}</p>`}
    </li>`;
}
