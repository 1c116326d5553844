/** Reads and writes JSON without the silent changes of `JSON.parse` and `JSON.stringify`. */

const STRING_OR_LONG = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/g

/** Parses JSON. Integers that would lose precision, such as long ids, become strings. */
export function parse(text) {
  const value = JSON.parse(text)
  if (!/\d{16}/.test(text)) return value
  const isSafe = (token) => token[0] === '"' || Number.isSafeInteger(Number(token))
  return JSON.parse(text.replace(STRING_OR_LONG, (token) => (isSafe(token) ? token : `"${token}"`)))
}

/**
 * For a handler's result, which any program may read. An instance of a class travels as its properties,
 * or as what its `toJSON` returns, as a model does in Python. An `undefined` property is left out.
 * @throws {TypeError}
 */
export function sendable(key, value) {
  const type = typeof value
  if (type === 'number' && !Number.isFinite(value)) throw new TypeError(`${value} is not valid JSON`)
  if (type === 'function' || type === 'symbol') refuse(key, value)
  if (type === 'object') {
    const original = this[key]
    // Built-in classes such as `Map`, `Error` and `Response` keep their content out of properties.
    const isOpaque = value !== null && !Array.isArray(value) && Object.prototype.toString.call(value) !== '[object Object]'
    if (isOpaque || ArrayBuffer.isView(original) || (value === null && original instanceof Date)) refuse(key, original)
  }
  return value
}

/** For the results of steps and the inputs of child jobs: only plain objects and arrays. */
export function restorable(key, value) {
  const original = this[key]
  const isObject = typeof original === 'object' && original !== null
  if (isObject && (original !== value || ![Object.prototype, Array.prototype, null].includes(Object.getPrototypeOf(original)))) {
    refuse(key, original)
  }
  return sendable.call(this, key, value)
}

function refuse(key, value) {
  throw new TypeError(`JSON can't restore the ${value.constructor?.name || 'object'}${key && ` at '${key}'`}`)
}
