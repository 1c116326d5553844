// A button that asks before it changes production, in its own place, and says what came of it.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html, marked } from "../html.js";

// For how long the button says what it has done.
const SAID_MS = 4000;

export function Confirm({ text, sure, yes = text, done, act, main = false, plain = false }) {
  const [phase, setPhase] = useState("");
  const first = useRef(), isUsed = useRef(false);
  useLayoutEffect(() => {
    if (phase === "ask" || (!phase && isUsed.current)) first.current.focus(); // also back, after Cancel
    isUsed.current = Boolean(phase) && phase !== "done";
  }, [phase]);
  useEffect(() => {
    if (phase !== "done") return;
    const timer = setTimeout(setPhase, SAID_MS, "");
    return () => clearTimeout(timer);
  }, [phase]);
  const go = async () => {
    setPhase("busy");
    try {
      await act();
      setPhase(done ? "done" : "");
    } catch (error) {
      setPhase([error.message.replace(/\.$/, ""), error.hint].filter(Boolean).join(". "));
    }
  };
  const kind = plain ? "plain link" : main ? "main" : "";
  if (!phase) return html`<button class=${kind} ref=${first} onClick=${() => setPhase("ask")}>${text}</button>`;
  if (phase === "busy") return html`<button disabled class=${kind}>${text} …</button>`;
  if (phase === "done") return html`<span class="confirm soft" role="status">${done}</span>`;
  const isAsking = phase === "ask";
  const close = (event) => event.key === "Escape" && setPhase("");
  return html`
    <span class="confirm" role=${isAsking ? "group" : "alert"} onKeyDown=${close}>
      <span>${isAsking ? sure : marked(phase)}</span>
      ${isAsking && html`<button class="main" ref=${first} onClick=${go}>${yes}</button>`}
      <button onClick=${() => setPhase("")}>${isAsking ? "Cancel" : "Close"}</button>
    </span>`;
}
