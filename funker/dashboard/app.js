// The application shell: authentication, the top bar, and the view for the current route.
import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { callBuiltin, preload } from "./api.js";
import { ControllerStatus } from "./components/controller-status.js";
import { userName } from "./format.js";
import { Placeholder } from "./components/loading.js";
import { FunctionsPage, FUNCTION_LIST_QUERY } from "./views/functions.js";
import { html } from "./html.js";
import { findKey, key } from "./auth.js";
import { lazy } from "./lazy.js";
import { currentRoute, useRoute } from "./router.js";
import { SignIn } from "./views/sign-in.js";

const FunctionPage = lazy(() => import("./views/function.js").then((module) => module.FunctionPage));
const CallPage = lazy(() => import("./views/call.js").then((module) => module.CallPage));
const JobsPage = lazy(() => import("./views/jobs.js").then((module) => module.JobsPage));
const JobPage = lazy(() => import("./views/job.js").then((module) => module.JobPage));
const CommandPalette = lazy(() => import("./components/command-palette.js").then((module) => module.CommandPalette));
const NodesPage = lazy(() => import("./views/nodes.js").then((module) => module.NodesPage));

const TITLES = { jobs: "Jobs", nodes: "Nodes", call: "Call", job: "Job" };
const START_OVERDUE_MS = 5000;
const START_RETRY_MS = 2000;
const START_OVERDUE = { message: "The job service isn’t responding.", hint: "This page appears once it does. `funker ls` shows the controller’s state." };

function App({ me: initialMe, signInError: initialError }) {
  const { page, name, query } = useRoute();
  const [me, setMe] = useState(initialMe);
  const [signInError, setSignInError] = useState(initialError);
  const [isPaletteOpen, setPaletteOpen] = useState(false);
  const signOut = ({ detail }) => {
    key.forget();
    setSignInError(typeof detail === "string" ? detail : "");
    setMe(null);
  };
  useEffect(() => {
    addEventListener("signed-out", signOut);
    addEventListener("key-wanted", () => callBuiltin("page", { do: "me" }).then(key.offer, () => {}));
    addEventListener("hashchange", () => currentRoute().page === "sign-in" && location.reload());
    addEventListener("keydown", (event) => {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setPaletteOpen(true);
    });
  }, []);
  useEffect(() => {
    if (me) key.offer();
  }, [me]);
  useEffect(() => {
    document.title = [TITLES[page] ?? name, "Funker"].filter(Boolean).join(" · ");
  }, [page, name]);
  if (!me) return html`<${SignIn} signInError=${signInError} loadUser=${() => callBuiltin("page", { do: "me" }).then(setMe)} />`;
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to the content</a>
    <${TopBar} me=${me} page=${page} signOut=${signOut} openPalette=${() => setPaletteOpen(true)} />
    ${isPaletteOpen && html`<${CommandPalette} me=${me} close=${() => setPaletteOpen(false)} />`}
    <main id="main" tabindex="-1">
      <${ControllerStatus} me=${me} />
      ${page === "function" ? html`<${FunctionPage} key=${name} name=${name} query=${query} me=${me} />`
      : page === "call" ? html`<${CallPage} id=${name} me=${me} />`
      : page === "jobs" && me.may.jobs ? html`<${JobsPage} query=${query} me=${me} />`
      : page === "job" && me.may.jobs ? html`<${JobPage} key=${name} id=${name} />`
      : page === "nodes" && me.may.fleet ? html`<${NodesPage} />`
      : html`<${FunctionsPage} query=${query} me=${me} />`}
    </main>`;
}

function skip(event) {
  event.preventDefault(); // the URL's fragment holds the route, so it must not change
  document.getElementById("main").focus();
}

function useConnection() {
  const [isUp, setUp] = useState(true);
  const [isStale, setStale] = useState(false);
  useEffect(() => {
    const onConnected = () => setUp(true);
    const onDisconnected = () => setUp(false);
    const onStale = ({ detail }) => setStale(detail);
    addEventListener("stale", onStale);
    addEventListener("connected", onConnected);
    addEventListener("cut-off", onDisconnected);
    return () => {
      removeEventListener("stale", onStale);
      removeEventListener("connected", onConnected);
      removeEventListener("cut-off", onDisconnected);
    };
  }, []);
  return isUp && !isStale;
}

function TopBar({ me, page, signOut, openPalette }) {
  const isConnected = useConnection();
  const pages = [["", "Functions"], me.may.jobs && ["jobs", "Jobs"], me.may.fleet && ["nodes", "Nodes"]].filter(Boolean);
  const activePage = { jobs: "jobs", job: "jobs", nodes: "nodes" }[page] ?? "";
  return html`
    <header class="bar">
      <a class="brand" href="#/">Funker</a>
      <nav aria-label="Pages">
        ${pages.map(([id, text]) => html`<a href="#/${id}" aria-current=${id === activePage ? "page" : undefined}>${text}</a>`)}
      </nav>
      ${isConnected ? html`<span class="who">${userName(me.name)}${me.backend === "local" && " on this machine"}</span>`
        : html`<span class="who slow" role="alert">Disconnected. The data may be stale</span>`}
      <button class="plain go" aria-keyshortcuts="Control+K Meta+K" title="Ctrl-K or ⌘K" onClick=${openPalette}>Go to …</button>
      <button class="plain" onClick=${signOut}>Sign out</button>
    </header>`;
}

// Returns the key's user. An outage says nothing about the key, so this waits for its end.
async function waitForUser() {
  while (true) {
    try {
      return await callBuiltin("page", { do: "me" });
    } catch (error) {
      if (error.status && error.status <= 500) throw error;
      await new Promise((resolve) => setTimeout(resolve, START_RETRY_MS));
    }
  }
}

// Signs in and renders the app. `funker open` passes a single-use code in the URL, which is removed from the history.
async function start() {
  const { page, name } = currentRoute();
  let error = "";
  if (page === "sign-in") {
    history.replaceState(null, "", "#/");
    try {
      key.set((await callBuiltin("sign-in", { do: "sign_in", code: name })).token);
    } catch (signInError) {
      error = signInError.message;
    }
  }
  const hasKey = !error && (await findKey());
  if (hasKey && !currentRoute().page) preload(...FUNCTION_LIST_QUERY);
  const overdue = setTimeout(render, START_OVERDUE_MS, html`<main><${Placeholder} title="Funker" error=${START_OVERDUE} /></main>`, document.body);
  const me = hasKey ? await waitForUser().catch((signInError) => void (error = signInError.message)) : null;
  clearTimeout(overdue);
  render(html`<${App} me=${me} signInError=${error} />`, document.body);
}

start();
