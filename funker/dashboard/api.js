// Calls of functions with the reader's key. Everything on the page is such a call.
import { useEffect, useRef, useState } from "preact/hooks";
import { parse } from "./format.js";
import { key } from "./auth.js";

export class Refused extends Error {
  constructor(status, { message, hint }) {
    super(message || `The gateway answered with status ${status}.`);
    this.status = status;
    this.hint = hint;
  }
}

// Throws `Refused` for a lost connection, or the given error if the page itself has given up.
function lose(error, signal) {
  if (signal?.aborted) throw error;
  dispatchEvent(new Event("cut-off"));
  throw new Refused(0, { message: "Funker doesn’t answer.", hint: "`funker up` starts the controller, if it is down." });
}

// The response of a function to a JSON text. Throws `Refused` if the gateway doesn't answer.
export async function call(name, body, signal) {
  const request = {
    method: "POST",
    body,
    headers: { "content-type": "application/json", ...(key.get() && { authorization: `Bearer ${key.get()}` }) },
    signal,
  };
  const response = await fetch(`/function/${encodeURIComponent(name)}`, request).catch((error) => lose(error, signal));
  if (response.status <= 500) dispatchEvent(new Event("connected"));
  return response;
}

// The answer of one of Funker's own functions: ask("page", {do: "functions"}). Throws `Refused`.
export async function ask(part, fields, signal) {
  const response = await call(`funker.${part}`, JSON.stringify(fields), signal);
  // One job's input and answers keep their long numbers.
  // Errors of a proxy in between aren't JSON, and say nothing. But an answer that breaks off is no answer.
  const answer = await response.text().then(part === "jobs" && fields.id ? parse : JSON.parse).catch((error) => (response.ok ? lose(error, signal) : {}));
  if (!response.ok) {
    const refused = new Refused(response.status, answer);
    if (response.status > 500) dispatchEvent(new Event("cut-off")); // 500 is a function's own answer
    if (response.status === 401 || response.status === 403) {
      // Each valid key may ask for the page, so this one isn't valid any more.
      if (part === "page") dispatchEvent(new CustomEvent("signed-out", { detail: refused.message }));
      else if (key.get()) ask("page", { do: "me" }).catch(() => {}); // the right or the whole key may be gone
    }
    throw refused;
  }
  return answer;
}

// Asks what the next page is going to ask.
const early = new Map();
export function askAhead(part, fields) {
  const answer = ask(part, fields);
  answer.catch(() => {}); // the page says what is wrong
  early.set(JSON.stringify([part, fields]), answer);
}

// What `ask` answers, asked again every few seconds while somebody looks. The last `value` stays until
// there is another, so that nothing flickers, or nothing to describe; `error` says why there is none.
export function useAnswer(part, fields, seconds = 0) {
  const what = JSON.stringify([part, fields]);
  const [state, setState] = useState({});
  const again = useRef();
  useEffect(() => {
    const leaving = new AbortController();
    let timer;
    const load = async () => {
      clearTimeout(timer);
      if (!key.get()) return; // after a sign-out, Preact runs the cleanup only after the next paint
      try {
        const ahead = early.get(what);
        early.delete(what);
        const value = await (ahead ?? ask(part, fields, leaving.signal));
        setState({ what, value });
      } catch (error) {
        if (leaving.signal.aborted) return;
        setState((old) => (old.what === what && error.status !== 404 ? { ...old, error } : { what, error }));
      }
      if (seconds) timer = setTimeout(look, seconds * 1000);
    };
    const look = () => document.hidden || load();
    again.current = load;
    load();
    document.addEventListener("visibilitychange", look);
    return () => {
      leaving.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", look);
    };
  }, [what, seconds]);
  return { ...state, reload: () => again.current() };
}
