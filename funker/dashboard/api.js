// The API client. All of the dashboard's data comes from function calls, made with the user's key.
import { useEffect, useRef, useState } from "preact/hooks";
import { parse } from "./format.js";
import { key } from "./auth.js";

// A response is overdue after this long. A stalled gateway keeps the connection open, so no request fails.
const OVERDUE_MS = 10_000;

export class ApiError extends Error {
  constructor(status, { message, hint }) {
    super(message || `The gateway responded with status ${status}.`);
    this.status = status;
    this.hint = hint;
  }
}

// Throws `ApiError` for a lost connection, or rethrows `error` if the request was aborted.
function throwConnectionError(error, signal) {
  if (signal?.aborted) throw error;
  dispatchEvent(new Event("cut-off"));
  throw new ApiError(0, { message: "Funker isn’t responding.", hint: "`funker up` starts the controller, if it is down." });
}

// Calls a function, and returns the response. Throws `ApiError` if the gateway is unreachable.
export async function call(name, { body, type, query }, signal) {
  const request = {
    method: "POST",
    body,
    // A header can't have all characters, and a token that has others is merely wrong.
    headers: { "content-type": type || "application/json", ...(key.get() && { authorization: `Bearer ${encodeURI(key.get())}` }) },
    signal,
  };
  const response = await fetch(`/function/${encodeURIComponent(name)}${query ? `?${query}` : ""}`, request).catch((error) => throwConnectionError(error, signal));
  if (response.status <= 500) dispatchEvent(new Event("connected"));
  return response;
}

// Returns the result of a built-in function: callBuiltin("page", {do: "functions"}). Throws `ApiError`.
export async function callBuiltin(builtin, fields, signal) {
  const response = await call(`funker.${builtin}`, { body: JSON.stringify(fields) }, signal);
  // A single job's input and results are parsed without rounding large numbers.
  // Error pages of proxies aren't JSON, and are ignored. A truncated success counts as a lost connection.
  const result = await response.text().then(builtin === "jobs" && fields.id ? parse : JSON.parse).catch((error) => (response.ok ? throwConnectionError(error, signal) : {}));
  if (!response.ok) {
    const apiError = new ApiError(response.status, result);
    if (response.status > 500) dispatchEvent(new Event("cut-off")); // a 500 comes from the function
    if (response.status === 401 || response.status === 403) {
      // Every valid key may call `funker.page`, so this key has expired or been revoked.
      if (builtin === "page") dispatchEvent(new CustomEvent("signed-out", { detail: apiError.message }));
      else if (key.get()) callBuiltin("page", { do: "me" }).catch(() => {}); // check whether the key itself is still valid
    }
    throw apiError;
  }
  return result;
}

// Starts a request early, for the `useQuery` that will need its result.
const preloaded = new Map();
export function preload(builtin, fields) {
  const result = callBuiltin(builtin, fields);
  result.catch(() => {}); // `useQuery` reports the error
  preloaded.set(JSON.stringify([builtin, fields]), result);
}

// The queries whose last result is on screen, although their latest request has failed or is overdue.
const staleQueries = new Set();
function setStale(query, isStale) {
  staleQueries[isStale ? "add" : "delete"](query);
  dispatchEvent(new CustomEvent("stale", { detail: staleQueries.size > 0 }));
}

// Calls a built-in function, and polls every `intervalS` seconds while the tab is visible. To avoid flicker,
// the last `value` stays after an `error`, unless the error is a 404 or belongs to a different query.
export function useQuery(builtin, fields, intervalS = 0) {
  const queryKey = JSON.stringify([builtin, fields]);
  const [state, setState] = useState({});
  const reloadRef = useRef();
  useEffect(() => {
    const controller = new AbortController();
    let timer, hasValue = false;
    const markStale = () => {
      if (!hasValue || controller.signal.aborted) return;
      setStale(controller, true);
      setState((old) => ({ ...old, isOverdue: true }));
    };
    const load = async () => {
      clearTimeout(timer);
      if (!key.get()) return; // after a sign-out, Preact runs the cleanup only after the next paint
      const overdueTimer = setTimeout(markStale, OVERDUE_MS);
      try {
        const pending = preloaded.get(queryKey);
        preloaded.delete(queryKey);
        const value = await (pending ?? callBuiltin(builtin, fields, controller.signal));
        setState({ queryKey, value });
        hasValue = true;
        setStale(controller, false);
      } catch (error) {
        if (controller.signal.aborted) return;
        hasValue &&= error.status !== 404;
        setStale(controller, hasValue);
        setState((old) => (old.queryKey === queryKey && error.status !== 404 ? { ...old, error } : { queryKey, error }));
      } finally {
        clearTimeout(overdueTimer);
      }
      if (intervalS) timer = setTimeout(poll, intervalS * 1000);
    };
    const poll = () => document.hidden || load();
    reloadRef.current = load;
    load();
    document.addEventListener("visibilitychange", poll);
    return () => {
      controller.abort();
      setStale(controller, false);
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [queryKey, intervalS]);
  return { ...state, isStale: Boolean(state.error || state.isOverdue), reload: () => reloadRef.current() };
}
