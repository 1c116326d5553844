// A form for calling a function, generated from its handler's parameters. It sends only what the user has entered, as
// text that the handler's annotations convert, like `funker call`. `repeated` is the request of a recorded call.
// Inputs use `defaultValue`, because Preact would overwrite the user's typing with a `value`.
import { useEffect, useRef, useState } from "preact/hooks";
import { call } from "../api.js";
import { asJson, duration, json, parse, pretty } from "../format.js";
import { html } from "../html.js";

// If there are more optional fields than this, all of them are collapsed.
const MAX_VISIBLE_OPTIONAL_FIELDS = 4;
const TEXT_ARGUMENTS = "application/json; values=text";

export function CallForm({ name, signature, repeated, me }) {
  const [result, setResult] = useState(null);
  const [phase, setPhase] = useState("");
  const button = useRef();
  useEffect(() => {
    if (!repeated) return;
    button.current.scrollIntoView({ block: "center" });
    button.current.focus({ preventScroll: true });
  }, []);
  const parameters = signature.takes_body || repeated ? null : signature.parameters;
  const optional = parameters?.filter((parameter) => !parameter.required) ?? [];
  const folded = optional.length > MAX_VISIBLE_OPTIONAL_FIELDS ? optional : [];
  const field = (parameter) => html`<${Field} key=${parameter.name} parameter=${parameter} />`;
  const send = async (event) => {
    event.preventDefault();
    // A call can have side effects, so it needs confirmation except on the local backend.
    if (me.backend !== "local" && phase !== "ask") return setPhase("ask");
    const request = parameters ? fromFields(new FormData(event.target), parameters) : fromBody(event.target.elements.body, repeated);
    setPhase("busy");
    const startedAt = performance.now();
    try {
      const response = await call(name, request);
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
        ${repeated?.query && html`<p class="soft">With the query <code>${repeated.query}</code></p>`}
        ${!parameters && html`<label for="body">Input, as JSON or text</label><textarea id="body" name="body" rows="4" spellcheck=${false} defaultValue=${repeated?.body ?? ""}></textarea>`}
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

function Field({ parameter: { name, type, required, default: defaultValue } }) {
  const id = `field-${name}`;
  const placeholder = defaultValue == null ? "" : typeof defaultValue === "string" && json(defaultValue)[0] === '"' ? defaultValue : json(defaultValue);
  return html`
    <label for=${id}>${name} <span class="soft">${[type, !required && "optional"].filter(Boolean).join(", ")}</span></label>
    ${type === "bool"
      ? html`<select id=${id} name=${name} required=${required}>
          <option value="">${required ? "" : `default${placeholder && `: ${placeholder}`}`}</option><option>true</option><option>false</option>
        </select>`
      : html`<input id=${id} name=${name} required=${required} placeholder=${placeholder} autocomplete="off" spellcheck=${false} />`}`;
}

// Each text keeps its spelling. Quotes mark a string only where no annotation says what the text is.
function fromFields(form, parameters) {
  const member = ({ name, type }, text = form.get(name)) => `${JSON.stringify(name)}: ${type && text.trim()[0] === '"' ? JSON.stringify(text) : asJson(text)}`;
  const entered = parameters.filter(({ name }) => form.get(name));
  return { body: `{${entered.map((parameter) => member(parameter)).join(", ")}}`, type: TEXT_ARGUMENTS };
}

// A text area changes line breaks, so an unedited input is sent as it was recorded.
function fromBody({ value, defaultValue }, repeated) {
  if (!repeated) return { body: asJson(value || "{}") };
  return value === defaultValue.replace(/\r\n?/g, "\n") ? repeated : { ...repeated, body: value };
}

function CallResult({ result }) {
  const isError = result.status < 200 || result.status > 299;
  const output = isError ? (parseOrEmpty(result.text).message ?? result.text) : pretty(result.text);
  return html`
    <p class="call-status ${isError ? "bad" : ""}">${isError ? "Failed" : "Succeeded"}${result.took != null && ` after ${duration(result.took)}`}
      ${result.id && html` · <a href="#/call/${result.id}">see the call</a>`}</p>
    <pre tabindex="0">${output || "No result"}</pre>`;
}
