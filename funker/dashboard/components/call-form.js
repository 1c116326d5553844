// A form for calling a function, generated from its handler's parameters. Empty fields use the handler's defaults.
// Inputs use `defaultValue`, because Preact would overwrite the user's typing with a `value`.
import { useEffect, useRef, useState } from "preact/hooks";
import { call } from "../api.js";
import { asJson, duration, isJson, json, parse, pretty } from "../format.js";
import { html } from "../html.js";

// If there are more optional fields than this, all of them are collapsed.
const MAX_VISIBLE_OPTIONAL_FIELDS = 4;

export function CallForm({ name, signature, initialInput, me }) {
  const [result, setResult] = useState(null);
  const [phase, setPhase] = useState("");
  const button = useRef();
  useEffect(() => {
    if (initialInput == null) return;
    button.current.scrollIntoView({ block: "center" });
    button.current.focus({ preventScroll: true });
  }, []);
  const parameters = signature.takes_body ? null : signature.parameters;
  const initialValues = parseOrEmpty(initialInput);
  const optional = parameters?.filter((parameter) => !parameter.required && initialValues[parameter.name] === undefined) ?? [];
  const folded = optional.length > MAX_VISIBLE_OPTIONAL_FIELDS ? optional : [];
  const field = (parameter) => html`<${Field} key=${parameter.name} parameter=${parameter} value=${initialValues[parameter.name]} />`;
  const send = async (event) => {
    event.preventDefault();
    // A call can have side effects, so it needs confirmation except on the local backend.
    if (me.backend !== "local" && phase !== "ask") return setPhase("ask");
    const form = new FormData(event.target);
    setPhase("busy");
    const startedAt = performance.now();
    try {
      const response = await call(name, parameters ? values(parameters, form) : asJson(form.get("body") || "{}"));
      const text = await response.text();
      setResult({ status: response.status, text, id: response.headers.get("x-call-id"), took: performance.now() - startedAt });
    } catch (error) {
      setResult({ status: 0, text: [error.message, error.hint].join("\n") });
    }
    setPhase("");
  };
  return html`
    <section class="call-form">
      <h2>Call this function</h2>
      <form onSubmit=${send}>
        ${parameters?.filter((parameter) => !folded.includes(parameter)).map(field)}
        ${folded.length > 0 && html`<details><summary>${folded.length} optional</summary>${folded.map(field)}</details>`}
        ${parameters?.length === 0 && html`<p class="soft">This function takes no input.</p>`}
        ${!parameters && html`<label for="body">Input, as JSON or text</label><textarea id="body" name="body" rows="4" spellcheck=${false} defaultValue=${initialInput ?? ""}></textarea>`}
        ${phase === "ask"
          ? html`<span class="confirm" role="group"><span>This calls the function in production.</span><button class="main">Call now</button><button type="button" onClick=${() => setPhase("")}>Cancel</button></span>`
          : html`<button ref=${button} disabled=${phase === "busy"}>${phase === "busy" ? "Waiting for the result …" : "Call"}</button>`}
      </form>
      <div aria-live="polite">${result && html`<${CallResult} result=${result} />`}</div>
    </section>`;
}

const parseOrEmpty = (text) => {
  try {
    return parse(text) ?? {};
  } catch {
    return {};
  }
};

// Returns a value as a field shows it. A string that is valid JSON is quoted, unless the field takes text.
function fieldText(value, type) {
  if (value == null) return "";
  const serialized = json(value);
  return serialized[0] === '"' && (takesText(type) || !isJson(value)) ? value : serialized;
}

function Field({ parameter: { name, type, required, default: defaultValue }, value }) {
  const id = `field-${name}`;
  const isNumber = type === "int" || type === "float";
  if (type === "bool") return html`<label class="check"><input type="checkbox" name=${name} defaultChecked=${value ?? defaultValue} /> ${name}</label>`;
  return html`
    <label for=${id}>${name} <span class="soft">${[type, !required && "optional"].filter(Boolean).join(", ")}</span></label>
    <input id=${id} name=${name} required=${required} defaultValue=${fieldText(value, type)} placeholder=${fieldText(defaultValue, type)}
      onInput=${(event) => takesJson(type) && event.target.setCustomValidity(isJson(event.target.value || "0") ? "" : `${type} is written as JSON, such as ["a", 1] or {"a": 1}.`)}
      type=${isNumber ? "number" : "text"} step=${type === "float" ? "any" : undefined} autocomplete="off" spellcheck=${false} />`;
}

const takesText = (type) => /^(str|Optional\[str\]|str \| None|None \| str)$/.test(type);
const takesJson = (type) => /^(list|dict|tuple|set|frozenset|sequence|mapping|iterable)\b/i.test(type);

// Builds the JSON input. Numbers are copied as typed, because JavaScript would round large ones.
function values(parameters, form) {
  const entries = [];
  for (const { name, type } of parameters) {
    const text = form.get(name);
    const value = type === "bool" ? `${text !== null}` : text && (takesText(type) ? JSON.stringify(text) : asJson(text));
    if (value) entries.push(`${JSON.stringify(name)}: ${value}`);
  }
  return `{${entries.join(", ")}}`;
}

function CallResult({ result }) {
  const isError = result.status < 200 || result.status > 299;
  const output = isError ? (parseOrEmpty(result.text).message ?? result.text) : pretty(result.text);
  return html`
    <p class="call-status ${isError ? "bad" : ""}">${isError ? "Failed" : "Succeeded"}${result.took != null && ` after ${duration(result.took)}`}
      ${result.id && html` · <a href="#/call/${result.id}">see the call</a>`}</p>
    <pre tabindex="0">${output || "No result"}</pre>`;
}
