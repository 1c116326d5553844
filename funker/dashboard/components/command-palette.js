// Ctrl-K or ⌘K: one field that leads to a function, a call or a job.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ask, useAnswer } from "../api.js";
import { LIST } from "../views/functions.js";
import { html } from "../html.js";

const SHOWN = 7;

export function GoTo({ me, close }) {
  const { value } = useAnswer(...LIST);
  const [typed, setTyped] = useState(""), dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const text = typed.trim().toLowerCase(), names = value?.functions.map((each) => each.name) ?? [];
  const fit = names.filter((name) => name.toLowerCase().includes(text)).sort((a, b) => b.startsWith(text) - a.startsWith(text));
  const found = [
    ...fit.slice(0, SHOWN).map((name) => [name, `#/function/${name}`]),
    /^[0-9a-f]{4,32}$/.test(text) && [`The call or job ${text}`, `#/call/${text}`, text],
    text && me.may.jobs && [`Jobs with “${typed.trim()}”`, `#/jobs?${new URLSearchParams({ search: typed.trim() })}`],
  ].filter(Boolean);
  const go = async (event, [, address, id] = []) => {
    event.preventDefault();
    if (!address) return;
    const [job] = id && me.may.jobs ? await ask("jobs", { do: "ls", search: id, limit: 1 }).catch(() => []) : [];
    close();
    location.hash = job?.id.startsWith(id) ? `#/job/${job.id}` : address;
  };
  const move = (event) => {
    const by = { ArrowDown: 1, ArrowUp: -1 }[event.key], all = [...dialog.current.querySelectorAll("input, a")];
    if (!by) return;
    event.preventDefault();
    all[all.indexOf(event.target) + by]?.focus();
  };
  const label = "Go to a function, call id or job id";
  return html`
    <dialog class="go-to" ref=${dialog} aria-label="Go to" onClose=${close} onKeyDown=${move} onClick=${(event) => event.target === dialog.current && close()}>
      <form onSubmit=${(event) => go(event, found[0])}>
        <input placeholder=${label} aria-label=${label} autocomplete="off" spellcheck=${false} onInput=${(event) => setTyped(event.target.value)} />
      </form>
      <ul>${found.map((each) => html`<li key=${each[1]}><a href=${each[1]} onClick=${(event) => go(event, each)}>${each[0]}</a></li>`)}</ul>
    </dialog>`;
}
