/** Decides whether the timeouts of steps fit into the rest of a call. workflow/step_timeouts.py explains the rules. */

export const MARGIN_MS = 1000
const MARGIN_FRACTION = 0.05
const MS_PER_UNIT = {d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, '': 1000, ms: 1}

/** Returns whether steps with these `timeout` options should begin in a new call. */
export function needNewCall(timeouts, {callTimeoutMs, leftMs, gainMs}) {
  const marginMs = Math.min(MARGIN_MS, callTimeoutMs * MARGIN_FRACTION)
  return gainMs > marginMs && timeouts.some((timeout) => timeout != null && milliseconds(timeout) + marginMs > leftMs)
}

function milliseconds(duration) {
  if (typeof duration === 'number') return 1000 * duration
  const parts = [...String(duration).matchAll(/(\d*\.?\d+)([a-zµ]*)/g)]
  return parts.reduce((sum, [, number, unit]) => sum + number * (MS_PER_UNIT[unit] ?? 0), 0)
}
