// Formats dates and times in the user's time zone.

// Formatters are reused, because `toLocaleTimeString` creates one per call, which is slow.
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const MINUTE = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "short" });

// Formats a Unix time. The date is omitted if it is today.
export function clock(at, { isBrief = false } = {}) {
  const date = new Date(at * 1000), time = (isBrief ? MINUTE : TIME).format(date);
  return date.toDateString() === new Date().toDateString() ? time : `${DAY.format(date)}, ${time}`;
}

export const day = (at) => DAY.format(new Date(at * 1000));
export const hour = (at) => MINUTE.format(new Date(at * 1000));

// "today 18:00", or "29 Feb 2028, 06:00".
export function date(at) {
  const then = new Date(at * 1000), today = new Date(), year = then.getFullYear();
  if (then.toDateString() === today.toDateString()) return `today ${hour(at)}`;
  return `${day(at)}${year === today.getFullYear() ? "" : ` ${year}`}, ${hour(at)}`;
}

// Returns a condition's message, and any time of the condition in the user's time zone.
export const localMessage = ({ kind, says, at }) => (at ? `${says} ${kind === "awake" ? "until" : "since"} ${hour(at)}` : says);
