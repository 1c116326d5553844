// Shows log text with its ANSI colors. The text itself is never interpreted as HTML.
import { ansiSpans } from "../ansi.js";
import { html } from "../html.js";

export const LogText = ({ text }) => ansiSpans(text).map((span) => (span.classes ? html`<i class=${span.classes}>${span.text}</i>` : span.text));
