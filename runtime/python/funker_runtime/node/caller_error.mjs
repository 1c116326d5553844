/** `CallerError`, which handlers use as a global, like `Response`. */

/** Thrown by a handler to refuse a call, with an HTTP status and a public message. */
export class CallerError extends Error {
  name = 'CallerError'

  constructor(message, options = {}) {
    if (typeof message !== 'string' || typeof options !== 'object') {
      throw new TypeError("expected a message and options, as in new CallerError('gone', {status: 410})")
    }
    const {status = 400, headers = {}} = options
    if (!Number.isInteger(status) || status < 400 || status > 499) {
      throw new RangeError(`status: ${JSON.stringify(status)} isn't a number from 400 to 499`)
    }
    super(message, options)
    this.status = status
    const pairs = Symbol.iterator in headers ? [...headers] : Object.entries(headers)
    this.headers = pairs.map(([name, value]) => [name, String(value)])
  }
}

globalThis.CallerError ??= CallerError
