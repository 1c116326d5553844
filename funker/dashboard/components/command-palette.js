// The command palette (Ctrl-K or ⌘K): jumps to a function, a call or a job.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { callBuiltin, useQuery } from "../api.js";
import { FUNCTION_LIST_QUERY } from "../views/functions.js";
import { html } from "../html.js";

const MAX_FUNCTIONS_SHOWN = 7;

export function CommandPalette({ me, close }) {
  const { value } = useQuery(...FUNCTION_LIST_QUERY);
  const [typed, setTyped] = useState(""), dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const text = typed.trim().toLowerCase(), names = value?.functions.map((fn) => fn.name) ?? [];
  const matches = names.filter((name) => name.toLowerCase().includes(text)).sort((a, b) => b.startsWith(text) - a.startsWith(text));
  const results = [
    ...matches.slice(0, MAX_FUNCTIONS_SHOWN).map((name) => [name, `#/function/${name}`]),
    /^[0-9a-f]{4,32}$/.test(text) && [`The call or job ${text}`, `#/call/${text}`, text],
    text && me.may.jobs && [`Jobs with “${typed.trim()}”`, `#/jobs?${new URLSearchParams({ search: typed.trim() })}`],
  ].filter(Boolean);
  const go = async (event, [, href, id] = []) => {
    event.preventDefault();
    if (!href) return;
    const [job] = id && me.may.jobs ? await callBuiltin("jobs", { do: "ls", search: id, limit: 1 }).catch(() => []) : [];
    close();
    location.hash = job?.id.startsWith(id) ? `#/job/${job.id}` : href;
  };
  const move = (event) => {
    const offset = { ArrowDown: 1, ArrowUp: -1 }[event.key], focusable = [...dialog.current.querySelectorAll("input, a")];
    if (!offset) return;
    event.preventDefault();
    focusable[focusable.indexOf(event.target) + offset]?.focus();
  };
  const label = "Go to a function, call id or job id";
  return html`
    <dialog class="go-to" ref=${dialog} aria-label="Go to" onClose=${close} onKeyDown=${move} onClick=${(event) => event.target === dialog.current && close()}>
      <form onSubmit=${(event) => go(event, results[0])}>
        <input placeholder=${label} aria-label=${label} autocomplete="off" spellcheck=${false} onInput=${(event) => setTyped(event.target.value)} />
      </form>
      <ul>${results.map((result) => html`<li key=${result[1]}><a href=${result[1]} onClick=${(event) => go(event, result)}>${result[0]}</a></li>`)}</ul>
    </dialog>`;
}
