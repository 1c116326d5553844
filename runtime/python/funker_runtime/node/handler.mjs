/** Loads the handler by name and runs calls: decodes the body, and encodes the result. */

import {spawnSync} from 'node:child_process'
import {existsSync} from 'node:fs'
import path from 'node:path'
import {pathToFileURL} from 'node:url'

const JSON_TYPE = 'application/json'
const TEXT_TYPE = 'text/plain; charset=utf-8'
const HTML_TYPE = 'text/html; charset=utf-8'
const BYTES_TYPE = 'application/octet-stream'
const PAUSE_TYPE = 'text/vnd.funker.pause'
/** Prefixes that identify text as HTML, as in codec/results.py. */
const PAGE = /^\s*<(!doctype html|html|head|title|body|h1|div|table)[>\s]/i
const STRING_OR_LONG = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/g

/** Thrown if the handler's name doesn't resolve to a function. The message explains why. */
export class HandlerError extends Error {
  name = 'HandlerError'
}

/** Thrown if a body doesn't match its content type. */
export class ValueError extends Error {
  name = 'ValueError'
}

/** Thrown if a result can't be encoded. A retry would fail in the same way. */
export class AnswerError extends ValueError {}

const SUFFIXES = ['.mjs', '.js', '.cjs', '.ts', '.mts', '.cts', '']
/** A hint on how Node.js differs from TypeScript compilers. */
const TYPESCRIPT_ADVICE = `
Node.js runs TypeScript without compiling it: an import names the whole file ('./money.ts'), and
aliases come from package.json ("imports": {"#lib/*": "./lib/*"}), not from "paths" in tsconfig.json.`

/**
 * Returns the function named `module:export`. The module is a path relative to the working
 * directory, without its suffix. The export may be dotted (`app:api.handle`).
 */
export async function load(name) {
  const [, module, names] = /^(.+):([^:]+)$/.exec(name) ?? []
  if (module === undefined) {
    throw new HandlerError(`handler "${name}" isn't of the form module:export`)
  }
  const candidates = SUFFIXES.map((suffix) => path.resolve(`${module}${suffix}`))
  const file = candidates.find((one) => existsSync(one))
  if (file === undefined) {
    throw new HandlerError(`handler "${name}": there is no ${module}.mjs or .js in ${process.cwd()}`)
  }
  const exported = await imported(file)
  // In CommonJS the default export holds all exports, or is the function itself.
  const whole = names === 'handle' && typeof exported.default === 'function' ? exported.default : undefined
  const found = reach(exported, names) ?? reach(exported.default, names) ?? whole
  if (found === undefined) {
    throw new HandlerError(`handler "${name}": ${path.basename(file)} exports no ${names}`)
  }
  if (typeof found !== 'function') {
    throw new HandlerError(`handler "${name}" is no function but of type ${typeof found}`)
  }
  return found
}

/** Matches the first line of a stack that has the source location of a syntax error. */
export const PLACE = /^(file:\/\/)?\/.*:\d+\n/

/** Returns the location of a file's syntax error, which Node.js prints only if the error is fatal. */
function placeOfSyntaxError(file) {
  const code = `await import(${JSON.stringify(pathToFileURL(file).href)})`
  const {stderr} = spawnSync(process.execPath, ['--input-type=module', '-e', code], {encoding: 'utf8'})
  return PLACE.test(stderr) ? `${stderr.split('\n').slice(0, 3).join('\n')}\n` : ''
}

async function imported(file) {
  try {
    return await import(pathToFileURL(file).href)
  } catch (error) {
    // The name of a missing package contains no path.
    const isPath = /Cannot find (module|package '[^'\w])/.test(error?.message)
    if (error?.code === 'ERR_MODULE_NOT_FOUND' && isPath && /\.[mc]?ts$/.test(file)) error.advice = TYPESCRIPT_ADVICE
    if (error instanceof SyntaxError && !PLACE.test(error.stack)) {
      error.stack = `${placeOfSyntaxError(file)}${error.stack}`
    }
    throw error
  }
}

function reach(object, names) {
  return names.split('.').reduce((found, name) => found?.[name], object)
}

/**
 * Runs the handler for a call. Returns the result as {head, body}. The head has the content type, and
 * the status and headers of a `Response`. A streamed result has the iterator `chunks` instead of a body.
 *
 * `argumentSpec` describes the first argument (`given` in javascript_handler.py). The second argument
 * is {request, signal} plus the step functions. Only concurrent calls have a signal.
 * @throws the handler's errors, and `ValueError` for an invalid body or result.
 */
export async function invoke(handler, given, request, signal, timeoutMs) {
  let value
  try {
    value = argument(given, request.body)
    const isWhole = given.form === 'flags' || (given.form === 'multipart' && handler.length > 1)
    if (isWhole && value !== request.body) value = withFields(request.body, value)
  } catch (error) {
    if (given.isRequest && error instanceof ValueError) error.code = 'bad_request'
    if (handler.length < 2) throw error
    value = request.body // the handler has the request, and can parse the body itself
  }
  const {steps, paused} = stepsFor(request, signal, timeoutMs)
  const answer = await Promise.race([handler(value, {request, signal, ...steps}), paused])
  if (answer instanceof Pause) return {head: {content_type: PAUSE_TYPE}, body: Buffer.from(answer.names)}
  // Avoids `instanceof`, because the first reference to the class takes Node.js 20 ms.
  if (Object.prototype.toString.call(answer) === '[object Response]') return encodeResponse(answer)
  return isStreamed(answer) ? encodeParts(answer) : encode(answer)
}

/** The result of a suspended job. */
class Pause {
  constructor(names) {
    this.names = names
  }
}

/** Returns `step`, `sleep`, `waitFor` and `progress`, whose module is loaded on first use. */
function stepsFor(request, signal, timeoutMs) {
  let pause, loaded
  const paused = new Promise((resolve) => { pause = (names) => resolve(new Pause(names)) })
  const fullAt = Date.now() + timeoutMs / 2
  const load = () => (loaded ??= import('./steps.mjs').then(({stepsOf}) => stepsOf(request, {fullAt, signal, pause})))
  const lazy = (name) => [name, async (...given) => (await load())[name](...given)]
  return {steps: Object.fromEntries(['step', 'sleep', 'waitFor', 'progress'].map(lazy)), paused}
}

/** Whether the result is an iterator or a stream. Arrays and buffers are neither. */
function isStreamed(answer) {
  if (answer === null || typeof answer !== 'object') return false
  const isIterator = typeof answer.next === 'function' && Symbol.iterator in answer
  return isIterator || typeof answer[Symbol.asyncIterator] === 'function'
}

/** Encodes every chunk like the first one: as text, as bytes, or as items of a JSON array. */
function encodeParts(values) {
  const head = {}
  async function* parts() {
    for await (const value of values) {
      const made = encode(value)
      head.content_type ??= made.head.content_type
      if (head.content_type === JSON_TYPE) {
        head.items = true
        yield typeof value === 'string' ? Buffer.from(JSON.stringify(value)) : made.body
      } else if (kindOf(made.head) === kindOf(head)) {
        yield made.body
      } else {
        throw new AnswerError('the parts of an answer must be all text, all bytes, or all JSON values')
      }
    }
  }
  return {head, parts: parts(), none: {head: {content_type: JSON_TYPE, items: true}, body: Buffer.from('[]')}}
}

/** Returns `text` or `application`. */
function kindOf(head) {
  return head.content_type.split('/')[0]
}

function argument({json, files = [], refused}, body) {
  if (refused) throw new ValueError(refused)
  if (json === null) return body
  let value
  try {
    value = parse(json === true ? new TextDecoder('utf-8', {fatal: true}).decode(body) : json)
  } catch (error) {
    throw new ValueError(`the body isn't valid JSON: ${error.message}`)
  }
  for (const {field, index, start, end, name, contentType} of files) {
    const file = Object.assign(body.subarray(start, end), {name, contentType})
    if (index === null) value[field] = file
    else value[field][index] = file
  }
  return value
}

/** Parses JSON. Integers that would lose precision, such as long ids, become strings. */
function parse(text) {
  const value = JSON.parse(text)
  if (!/\d{16}/.test(text)) return value
  const isKept = (token) => token[0] === '"' || Number.isSafeInteger(Number(token))
  return JSON.parse(text.replace(STRING_OR_LONG, (token) => (isKept(token) ? token : `"${token}"`)))
}

/** Returns the raw form, with its fields as properties. */
function withFields(body, fields) {
  const form = body.subarray()
  for (const [name, value] of Object.entries(fields)) {
    // A numeric name would index a byte of the buffer.
    if (!/^\d+$/.test(name)) Object.defineProperty(form, name, {value, enumerable: true})
  }
  return form
}

async function encodeResponse(response) {
  // A fetched body is already decompressed, so its encoding and length headers are wrong.
  const isUnpacked = response.url && response.headers.has('content-encoding')
  const left = ['content-type', ...(isUnpacked ? ['content-encoding', 'content-length'] : [])]
  const headers = [...response.headers].filter(([name]) => !left.includes(name))
  const type = response.headers.get('content-type') ?? BYTES_TYPE
  const head = {content_type: type, http: {status: response.status, headers}}
  if (response.body === null) return {head, body: Buffer.alloc(0)}
  const reader = response.body.getReader()
  const first = await reader.read()
  if (first.done) return {head, body: Buffer.alloc(0)}
  // Don't stream a body that ends right after its first chunk.
  let next = reader.read()
  const soon = await Promise.race([next, new Promise((resolve) => setImmediate(resolve, {}))])
  if (soon.done) return {head, body: Buffer.from(first.value)}
  async function* parts() {
    try {
      yield Buffer.from(first.value)
      for (let {done, value} = await next; !done; {done, value} = await reader.read()) {
        yield Buffer.from(value)
      }
    } finally {
      reader.cancel().catch(() => {})
    }
  }
  return {head, parts: parts()}
}

function encode(answer) {
  if (typeof answer === 'string') {
    const type = PAGE.test(answer.slice(0, 256)) ? HTML_TYPE : TEXT_TYPE
    return {head: {content_type: type}, body: Buffer.from(answer)}
  }
  if (ArrayBuffer.isView(answer)) {
    const {buffer, byteOffset, byteLength} = answer
    return {head: {content_type: BYTES_TYPE}, body: Buffer.from(buffer, byteOffset, byteLength)}
  }
  if (answer instanceof ArrayBuffer) return {head: {content_type: BYTES_TYPE}, body: Buffer.from(answer)}
  let text
  try {
    // `undefined` becomes null, like a missing return value in other languages.
    text = JSON.stringify(answer ?? null, finite)
  } catch (error) {
    throw new AnswerError(`the answer can't be sent (${error.message}): ${RETURN}`)
  }
  if (text === undefined) throw new AnswerError(`the answer is a ${typeof answer}: ${RETURN}`)
  return {head: {content_type: JSON_TYPE}, body: Buffer.from(text)}
}

const RETURN = 'return JSON values, a string, a Buffer or a Response'

/** `JSON.stringify` would silently turn NaN and Infinity into null. */
function finite(_, value) {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new TypeError(`${value} is no JSON`)
  return value
}
