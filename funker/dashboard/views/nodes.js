// The view of all nodes: their status, their replicas, and what they are missing.
import { useQuery } from "../api.js";
import { count } from "../format.js";
import { html } from "../html.js";
import { Placeholder } from "../components/loading.js";

export function NodesPage() {
  const { value: nodes, error } = useQuery("fleet", { do: "nodes" }, 4);
  if (!nodes) return html`<${Placeholder} title="Nodes" error=${error} />`;
  const unhealthy = nodes.filter((node) => node.state !== "ready" || node.lacks.length).length;
  return html`
    <h1>${unhealthy ? `${unhealthy} of ${count(nodes.length, "node")} ${unhealthy === 1 ? "needs" : "need"} attention` : nodes.length === 1 ? "The only node is ready" : `All ${nodes.length} nodes are ready`}</h1>
    <ul class="nodes">${nodes.map((node) => html`<${Node} key=${node.name} node=${node} />`)}</ul>`;
}

function Node({ node }) {
  const functions = Object.entries(node.functions);
  const replicas = functions.reduce((sum, [, number]) => sum + number, 0);
  const isReady = node.state === "ready";
  return html`
    <li>
      <h2>${node.name} <small class=${isReady ? "" : "bad"}>${[node.role !== "alone" && node.role, isReady ? "ready" : node.state].filter(Boolean).join(" · ")}</small></h2>
      ${node.lacks.map((requirement) => html`<p class="bad">Missing: ${requirement}.</p>`)}
      <p class="soft">${replicas ? `${count(replicas, "replica")} of ${count(functions.length, "function")}` : "No function runs here"}</p>
      ${functions.length > 0 && html`<p class="runs">${functions.map(([name, number]) => html`<a href="#/function/${name}">${name}${number > 1 && html` <span class="soft">× ${number}</span>`}</a>`)}</p>`}
      ${node.controller.length > 0 && html`<p class="soft">Controller: ${node.controller.join(", ")}</p>`}
      ${node.takes_down?.length > 0 && html`<p class="soft">Its loss takes down ${node.takes_down.join(", ")}.</p>`}
    </li>`;
}
