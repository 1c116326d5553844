// The frame: who is signed in, where the reader is, and the page for that.
import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ask, askAhead } from "./api.js";
import { Controller } from "./components/controller-status.js";
import { who } from "./format.js";
import { FunctionsPage, LIST } from "./views/functions.js";
import { html } from "./html.js";
import { findKey, key } from "./auth.js";
import { later } from "./lazy.js";
import { place, usePlace } from "./router.js";
import { SignIn } from "./views/sign-in.js";

const FunctionPage = later(() => import("./views/function.js").then((file) => file.FunctionPage));
const CallPage = later(() => import("./views/call.js").then((file) => file.CallPage));
const JobsPage = later(() => import("./views/jobs.js").then((file) => file.JobsPage));
const JobPage = later(() => import("./views/job.js").then((file) => file.JobPage));
const GoTo = later(() => import("./components/command-palette.js").then((file) => file.GoTo));
const NodesPage = later(() => import("./views/nodes.js").then((file) => file.NodesPage));

const TITLES = { jobs: "Jobs", nodes: "Nodes", call: "Call", job: "Job" };

function App({ me: known, refused: atFirst }) {
  const { page, name, query } = usePlace();
  const [me, setMe] = useState(known);
  const [refused, setRefused] = useState(atFirst);
  const [isGoing, setGoing] = useState(false);
  const leave = ({ detail }) => {
    key.forget();
    setRefused(typeof detail === "string" ? detail : "");
    setMe(null);
  };
  useEffect(() => {
    addEventListener("signed-out", leave);
    addEventListener("keydown", (event) => {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setGoing(true);
    });
  }, []);
  useEffect(() => {
    if (me) key.offer();
  }, [me]);
  useEffect(() => {
    document.title = [TITLES[page] ?? name, "Funker"].filter(Boolean).join(" · ");
  }, [page, name]);
  if (!me) return html`<${SignIn} refused=${refused} meet=${() => ask("page", { do: "me" }).then(setMe)} />`;
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to the content</a>
    <${Bar} me=${me} page=${page} leave=${leave} goTo=${() => setGoing(true)} />
    ${isGoing && html`<${GoTo} me=${me} close=${() => setGoing(false)} />`}
    <main id="main" tabindex="-1">
      <${Controller} me=${me} />
      ${page === "function" ? html`<${FunctionPage} key=${name} name=${name} query=${query} me=${me} />`
      : page === "call" ? html`<${CallPage} id=${name} me=${me} />`
      : page === "jobs" && me.may.jobs ? html`<${JobsPage} query=${query} me=${me} />`
      : page === "job" && me.may.jobs ? html`<${JobPage} key=${name} id=${name} />`
      : page === "nodes" && me.may.fleet ? html`<${NodesPage} />`
      : html`<${FunctionsPage} query=${query} me=${me} />`}
    </main>`;
}

function skip(event) {
  event.preventDefault(); // the address says which page this is
  document.getElementById("main").focus();
}

function useConnection() {
  const [isUp, setUp] = useState(true);
  useEffect(() => {
    const [up, down] = [() => setUp(true), () => setUp(false)];
    addEventListener("connected", up);
    addEventListener("cut-off", down);
    return () => {
      removeEventListener("connected", up);
      removeEventListener("cut-off", down);
    };
  }, []);
  return isUp;
}

function Bar({ me, page, leave, goTo }) {
  const isConnected = useConnection();
  const pages = [["", "Functions"], me.may.jobs && ["jobs", "Jobs"], me.may.fleet && ["nodes", "Nodes"]].filter(Boolean);
  const here = { jobs: "jobs", job: "jobs", nodes: "nodes" }[page] ?? "";
  return html`
    <header class="bar">
      <a class="brand" href="#/">Funker</a>
      <nav aria-label="Pages">
        ${pages.map(([id, text]) => html`<a href="#/${id}" aria-current=${id === here ? "page" : undefined}>${text}</a>`)}
      </nav>
      ${isConnected ? html`<span class="who">${who(me.name)}${me.backend === "local" && " on this machine"}</span>`
        : html`<span class="who slow" role="alert">Not connected. These are the last figures</span>`}
      <button class="plain go" aria-keyshortcuts="Control+K Meta+K" title="Ctrl-K or ⌘K" onClick=${goTo}>Go to …</button>
      <button class="plain" onClick=${leave}>Sign out</button>
    </header>`;
}

// `funker open` leads here with a code, which works once and stays in no address.
async function enter() {
  const { page, name } = place();
  let error = "";
  if (page === "sign-in") {
    history.replaceState(null, "", "#/");
    try {
      key.set((await ask("sign-in", { do: "sign_in", code: name })).token);
    } catch (refused) {
      error = refused.message;
    }
  }
  const isIn = !error && (await findKey());
  if (isIn && !place().page) askAhead(...LIST);
  const me = isIn ? await ask("page", { do: "me" }).catch((refused) => void (error = refused.message)) : null;
  render(html`<${App} me=${me} refused=${error} />`, document.body);
}

enter();
