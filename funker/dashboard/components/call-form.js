// A form made of the handler's parameters. Fields that stay empty keep the handler's defaults.
// `defaultValue`, since preact would put a `value` back over what is being typed.
import { useEffect, useRef, useState } from "preact/hooks";
import { call } from "../api.js";
import { asJson, duration, isJson, json, parse, pretty } from "../format.js";
import { html } from "../html.js";

// More optional fields than these are folded away.
const FEW = 4;

export function CallForm({ name, signature, given, me }) {
  const [answer, setAnswer] = useState(null);
  const [phase, setPhase] = useState("");
  const button = useRef();
  useEffect(() => {
    if (given == null) return;
    button.current.scrollIntoView({ block: "center" });
    button.current.focus({ preventScroll: true });
  }, []);
  const parameters = signature.takes_body ? null : signature.parameters;
  const before = read(given);
  const optional = parameters?.filter((each) => !each.required && before[each.name] === undefined) ?? [];
  const folded = optional.length > FEW ? optional : [];
  const field = (each) => html`<${Field} key=${each.name} each=${each} value=${before[each.name]} />`;
  const send = async (event) => {
    event.preventDefault();
    // A call may do anything. On this machine that is a developer's wish, elsewhere it is production.
    if (me.backend !== "local" && phase !== "ask") return setPhase("ask");
    const form = new FormData(event.target);
    setPhase("busy");
    const began = performance.now();
    try {
      const response = await call(name, parameters ? values(parameters, form) : asJson(form.get("body") || "{}"));
      const text = await response.text();
      setAnswer({ status: response.status, text, id: response.headers.get("x-call-id"), took: performance.now() - began });
    } catch (error) {
      setAnswer({ status: 0, text: [error.message, error.hint].join("\n") });
    }
    setPhase("");
  };
  return html`
    <section class="call-form">
      <h2>Call it</h2>
      <form onSubmit=${send}>
        ${parameters?.filter((each) => !folded.includes(each)).map(field)}
        ${folded.length > 0 && html`<details><summary>${folded.length} optional</summary>${folded.map(field)}</details>`}
        ${parameters?.length === 0 && html`<p class="soft">It takes no input.</p>`}
        ${!parameters && html`<label for="body">Input, as JSON or text</label><textarea id="body" name="body" rows="4" spellcheck=${false} defaultValue=${given ?? ""}></textarea>`}
        ${phase === "ask"
          ? html`<span class="confirm" role="group"><span>This calls it in production.</span><button class="main">Call now</button><button type="button" onClick=${() => setPhase("")}>Cancel</button></span>`
          : html`<button ref=${button} disabled=${phase === "busy"}>${phase === "busy" ? "Waiting for the answer …" : "Call"}</button>`}
      </form>
      <div aria-live="polite">${answer && html`<${Answer} it=${answer} />`}</div>
    </section>`;
}

const read = (text) => {
  try {
    return parse(text) ?? {};
  } catch {
    return {};
  }
};

// A text that looks like a number needs quotes, unless the field is for text.
function shown(value, type) {
  if (value == null) return "";
  const written = json(value);
  return written[0] === '"' && (takesText(type) || !isJson(value)) ? value : written;
}

function Field({ each: { name, type, required, default: usual }, value }) {
  const id = `field-${name}`;
  const isNumber = type === "int" || type === "float";
  if (type === "bool") return html`<label class="check"><input type="checkbox" name=${name} defaultChecked=${value ?? usual} /> ${name}</label>`;
  return html`
    <label for=${id}>${name} <span class="soft">${[type, !required && "optional"].filter(Boolean).join(", ")}</span></label>
    <input id=${id} name=${name} required=${required} defaultValue=${shown(value, type)} placeholder=${shown(usual, type)}
      onInput=${(event) => takesJson(type) && event.target.setCustomValidity(isJson(event.target.value || "0") ? "" : `${type} is written as JSON, such as ["a", 1] or {"a": 1}.`)}
      type=${isNumber ? "number" : "text"} step=${type === "float" ? "any" : undefined} autocomplete="off" spellcheck=${false} />`;
}

const takesText = (type) => /^(str|Optional\[str\]|str \| None|None \| str)$/.test(type);
const takesJson = (type) => /^(list|dict|tuple|set|frozenset|sequence|mapping|iterable)\b/i.test(type);

// The input as JSON. Numbers stay as they were typed: JavaScript would round long ones.
function values(parameters, form) {
  const given = [];
  for (const { name, type } of parameters) {
    const text = form.get(name);
    const value = type === "bool" ? `${text !== null}` : text && (takesText(type) ? JSON.stringify(text) : asJson(text));
    if (value) given.push(`${JSON.stringify(name)}: ${value}`);
  }
  return `{${given.join(", ")}}`;
}

function Answer({ it }) {
  const isBad = it.status < 200 || it.status > 299;
  const said = isBad ? (read(it.text).message ?? it.text) : pretty(it.text);
  return html`
    <p class="came ${isBad ? "bad" : ""}">${isBad ? "Failed" : "Answered"}${it.took != null && ` after ${duration(it.took)}`}
      ${it.id && html` · <a href="#/call/${it.id}">see the call</a>`}</p>
    <pre tabindex="0">${said || "No answer"}</pre>`;
}
