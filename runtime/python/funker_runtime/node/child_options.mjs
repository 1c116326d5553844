/** Converts the options of a child job to the fields of a `submit` request. Pure. */

import {permanentError} from './errors.mjs'

/** By option, its field. Python's names and the fields themselves are accepted, too. */
const FIELDS = {
  delay: 'delay', at: 'at', priority: 'priority', idempotencyKey: 'idempotency_key', callback: 'callback',
  retries: 'retries', timeout: 'timeout', deadline: 'deadline', idempotent: 'idempotent',
  concurrencyKey: 'share', concurrencyLimit: 'at_once', debounce: 'debounce',
}
const ALIASES = {concurrency_key: 'share', concurrency_limit: 'at_once'}

/** Omits options that are null or undefined. The job service refuses unknown ones. */
export function submitFields(options) {
  const fields = {}
  for (const [option, value] of Object.entries(options ?? {})) {
    if (value == null) continue
    const field = [FIELDS, ALIASES].find((names) => Object.hasOwn(names, option))?.[option] ?? option
    if (Object.hasOwn(fields, field)) throw permanentError('TypeError', `the option ${option} is also given under another name`)
    // JSON would turn these into null, which means the default.
    if ((typeof value === 'number' || value instanceof Date) && !Number.isFinite(Number(value))) {
      throw permanentError('TypeError', `the option ${option} is ${value}`)
    }
    fields[field] = field === 'share' ? String(value) : value
  }
  return fields
}
