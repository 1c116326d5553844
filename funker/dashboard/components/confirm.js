// A button that asks for confirmation inline before it runs `action`, and then shows the outcome.
// The outcome is `done`, or else the text that `action` returns.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html, withInlineCode } from "../html.js";

// How long the success message is shown.
const DONE_MESSAGE_MS = 4000;

export function Confirm({ text, prompt, confirmText = text, done, action, main = false, plain = false }) {
  const [phase, setPhase] = useState("");
  const [outcome, setOutcome] = useState("");
  const focusTarget = useRef(), isUsed = useRef(false);
  useLayoutEffect(() => {
    if (phase === "ask" || (!phase && isUsed.current)) focusTarget.current.focus(); // also restores focus after Cancel
    isUsed.current = Boolean(phase) && phase !== "done";
  }, [phase]);
  useEffect(() => {
    if (phase !== "done") return;
    const timer = setTimeout(setPhase, DONE_MESSAGE_MS, "");
    return () => clearTimeout(timer);
  }, [phase]);
  const run = async () => {
    setPhase("busy");
    try {
      const result = await action();
      const text = done ?? (typeof result === "string" ? result : "");
      setOutcome(text);
      setPhase(text ? "done" : "");
    } catch (error) {
      setPhase([error.message.replace(/\.$/, ""), error.hint].filter(Boolean).join(". "));
    }
  };
  const kind = plain ? "plain link" : main ? "main" : "";
  if (!phase) return html`<button class=${kind} ref=${focusTarget} onClick=${() => setPhase("ask")}>${text}</button>`;
  if (phase === "busy") return html`<button disabled class=${kind}>${text} …</button>`;
  if (phase === "done") return html`<span class="confirm soft" role="status">${outcome}</span>`;
  const isConfirming = phase === "ask";
  const close = (event) => event.key === "Escape" && setPhase("");
  return html`
    <span class="confirm" role=${isConfirming ? "group" : "alert"} onKeyDown=${close}>
      <span>${isConfirming ? prompt : withInlineCode(phase)}</span>
      ${isConfirming && html`<button class="main" ref=${focusTarget} onClick=${run}>${confirmText}</button>`}
      <button onClick=${() => setPhase("")}>${isConfirming ? "Cancel" : "Close"}</button>
    </span>`;
}
