/** Loads the handler by name and runs calls: decodes the body, and encodes the result. */

import {spawnSync} from 'node:child_process'
import {existsSync} from 'node:fs'
import path from 'node:path'
import {pathToFileURL} from 'node:url'

import {HandlerError, ResultError, SOURCE_LOCATION, ValueError} from './errors.mjs'
import {parse, sendable} from './values.mjs'

const JSON_TYPE = 'application/json'
const TEXT_TYPE = 'text/plain; charset=utf-8'
const BYTES_TYPE = 'application/octet-stream'
const PAUSE_TYPE = 'text/vnd.funker.pause'
const WORKFLOW_FUNCTIONS = ['step', 'sleep', 'waitFor', 'startChild', 'startChildren']
const OTHER_FUNCTIONS = ['call', 'submit', 'publish', 'progress']
const FILE_FUNCTIONS = ['create', 'open', 'read', 'save']

/** Matches the source of a function whose first parameter is Lambda's `event`. */
const TAKES_EVENT = /^[^(=]*\(?\s*\b_?event\b/
const MAX_LISTED_EXPORTS = 8

const SUFFIXES = ['.mjs', '.js', '.cjs', '.ts', '.mts', '.cts', '']
/** A hint on how Node.js differs from TypeScript compilers. */
const TYPESCRIPT_ADVICE = `
Node.js runs TypeScript without compiling it: an import names the whole file ('./money.ts'), and
aliases come from package.json ("imports": {"#lib/*": "./lib/*"}), not from "paths" in tsconfig.json.`

/**
 * Returns the {handler} named `module:export`, with {lambdaOptions} if the export is `{fromLambda}`.
 * The module is a path relative to the working directory, without its suffix. The export may be
 * dotted (`app:api.handle`).
 */
export async function load(name) {
  const [, module, names] = /^(.+):([^:]+)$/.exec(name) ?? []
  if (module === undefined) {
    const advice = /^[^:]+\.\w+$/.test(name) ? `. Write \`--handler ${name.replace(/\.(\w+)$/, ':$1')}\`` : ''
    throw new HandlerError(`handler "${name}" isn't of the form module:export${advice}`)
  }
  const candidates = SUFFIXES.map((suffix) => path.resolve(`${module}${suffix}`))
  const file = candidates.find((candidate) => existsSync(candidate))
  if (file === undefined) {
    throw new HandlerError(`handler "${name}": there is no ${module}.mjs or .js in ${process.cwd()}`)
  }
  const exported = await imported(file)
  // In CommonJS the default export holds all exports, or is the function itself.
  const defaultHandler = names === 'handle' && (typeof exported.default === 'function' || exported.default?.fromLambda) ? exported.default : undefined
  const handler = lookUp(exported, names) ?? lookUp(exported.default, names) ?? defaultHandler
  if (handler === undefined) {
    throw new HandlerError(`handler "${name}": ${path.basename(file)} exports no ${names}${describeExports(module, exported)}`)
  }
  if (typeof handler === 'object' && handler !== null && 'fromLambda' in handler) {
    const {fromLambda, ...lambdaOptions} = handler
    if (typeof fromLambda !== 'function') {
      throw new HandlerError(`handler "${name}": fromLambda is not a function but of type ${typeof fromLambda}`)
    }
    const {adapt} = await import('./lambda.mjs')
    return {handler: adapt(fromLambda), lambdaOptions}
  }
  if (typeof handler !== 'function') {
    throw new HandlerError(`handler "${name}" is not a function but of type ${typeof handler}`)
  }
  return {handler}
}

/** Returns sentences that name a module's functions, and say how to make one of them the handler. */
function describeExports(module, exported) {
  // In CommonJS the default export holds all exports.
  const values = {...(typeof exported.default === 'object' && exported.default), ...exported}
  const names = Object.keys(values).filter((name) => typeof values[name] === 'function' || values[name]?.fromLambda)
  if (names.length === 0) return ''
  const listed = `. It exports ${names.slice(0, MAX_LISTED_EXPORTS).join(', ')}${names.length > MAX_LISTED_EXPORTS ? ' and more' : ''}`
  const lambda = names.find((name) => typeof values[name] === 'function' && (name === 'handler' || TAKES_EVENT.test(values[name])))
  const option = `\`--handler ${module}:${lambda ?? names[0]}\``
  if (lambda === undefined) return `${listed}. Choose the handler with an option such as ${option}`
  const adapter = values[lambda] === exported.default?.[lambda]
    ? `exports.handle = {fromLambda: exports.${lambda}}`
    : `export const handle = {fromLambda: ${lambda}}`
  return `${listed}. If ${lambda} is from AWS Lambda, add \`${adapter}\`. Otherwise deploy with ${option}`
}

/** Returns the location of a file's syntax error, which Node.js prints only if the error is fatal. */
function syntaxErrorLocation(file) {
  const code = `await import(${JSON.stringify(pathToFileURL(file).href)})`
  const {stderr} = spawnSync(process.execPath, ['--input-type=module', '-e', code], {encoding: 'utf8'})
  return SOURCE_LOCATION.test(stderr) ? `${stderr.split('\n').slice(0, 3).join('\n')}\n` : ''
}

async function imported(file) {
  try {
    return await import(pathToFileURL(file).href)
  } catch (error) {
    // The name of a missing package contains no path.
    const isPath = /Cannot find (module|package '[^'\w])/.test(error?.message)
    if (error?.code === 'ERR_MODULE_NOT_FOUND' && isPath && /\.[mc]?ts$/.test(file)) error.advice = TYPESCRIPT_ADVICE
    if (error instanceof SyntaxError && !SOURCE_LOCATION.test(error.stack)) {
      error.stack = `${syntaxErrorLocation(file)}${error.stack}`
    }
    throw error
  }
}

function lookUp(object, names) {
  return names.split('.').reduce((parent, name) => parent?.[name], object)
}

/**
 * Runs the handler for a call. Returns the result as {head, body}. The head has the content type, and
 * the status and headers of a `Response`. A streamed result has the iterator `chunks` instead of a body.
 *
 * `argumentSpec` describes the first argument (`given` in javascript_handler.py). The second argument
 * is {request, signal, files} plus the functions of steps.mjs. Only concurrent calls have a signal.
 * @throws the handler's errors, and `ValueError` for an invalid body or result.
 */
export async function invoke(handler, argumentSpec, request, signal, timeoutMs) {
  let value
  try {
    value = argument(argumentSpec, request.body)
    const passRawForm = argumentSpec.form === 'flags' || (argumentSpec.form === 'multipart' && handler.length > 1)
    if (passRawForm && value !== request.body) value = withFields(request.body, value)
  } catch (error) {
    if (argumentSpec.isRequest && error instanceof ValueError) error.code = 'bad_request'
    if (handler.length < 2) throw error
    value = request.body // the handler has the request, and can parse the body itself
  }
  const {result, pause} = await callHandler(handler, value, request, signal, timeoutMs)
  return pause === undefined ? result : encodePause(pause)
}

/** Returns the result of a call whose job is suspended. */
export function encodePause(pause) {
  return {head: {content_type: PAUSE_TYPE}, body: Buffer.from(pause)}
}

function encodeResult(result, request) {
  // Avoids `instanceof`, because the first reference to the class takes Node.js 20 ms.
  if (Object.prototype.toString.call(result) === '[object Response]') return encodeResponse(result)
  return isStreamed(result) ? encodeChunks(result) : encode(result, {allowNaN: 'lambda' in request})
}

/** Calls the handler. Resolves to its encoded {result}, or to the body of a {pause} if its job is suspended. */
async function callHandler(handler, value, request, signal, timeoutMs) {
  const call = {callId: request.callId, jobId: request.jobId, isFirstRun: request.job?.isFirstRun, signal, startedAt: Date.now(), timeoutMs}
  const files = Object.fromEntries(FILE_FUNCTIONS.map((name) => [name, async (...args) => (await import('./files.mjs'))[name](call, ...args)]))
  const runWith = async (context) => encodeResult(await handler(value, context), request)
  let loaded
  const load = () => (loaded ??= import('./steps.mjs').then(({workflowOf}) => workflowOf(call)))
  if (call.jobId) {
    const {steps, runJob} = await load()
    const mentions = (name) => Function.prototype.toString.call(handler).includes(name)
    const {attempt, scheduledAt} = request.job
    request.job = {id: call.jobId, attempt, scheduledAt: scheduledAt ? new Date(1000 * scheduledAt) : null}
    const context = {request, signal, files, ...steps, patched: (name) => steps.patched(patchName(name))}
    return runJob(() => runWith(context), {hasSteps: WORKFLOW_FUNCTIONS.some(mentions), hasPatches: mentions('patched')})
  }
  // Most calls use none of these functions, so their module is loaded on first use.
  const lazy = (name) => [name, async (...args) => (await load()).steps[name](...args)]
  const patched = (name) => Boolean(patchName(name))
  return {result: await runWith({request, signal, files, patched, ...Object.fromEntries([...WORKFLOW_FUNCTIONS, ...OTHER_FUNCTIONS].map(lazy))})}
}

/** Returns the name of a patch if it is valid, as in sdk/patching.py. */
function patchName(name) {
  if (typeof name === 'string' && /^[^\x00-\x1f]{1,200}$/u.test(name)) return name
  const message = `the name of a patch must be one line of 1 to 200 characters, not ${JSON.stringify(name)}`
  throw Object.assign(new TypeError(message), {permanent: true})
}

/** Whether the result is an iterator or a stream. Arrays and buffers are neither. */
function isStreamed(result) {
  if (result === null || typeof result !== 'object') return false
  const isIterator = typeof result.next === 'function' && Symbol.iterator in result
  return isIterator || typeof result[Symbol.asyncIterator] === 'function'
}

/** Encodes every chunk like the first one: as text, as bytes, or as items of a JSON array. */
function encodeChunks(values) {
  const head = {}
  async function* chunks() {
    for await (const value of values) {
      const isJsonString = head.content_type === JSON_TYPE && typeof value === 'string'
      const encoded = isJsonString ? {head, body: Buffer.from(JSON.stringify(value))} : encode(value)
      head.content_type ??= encoded.head.content_type
      if (encoded.head.content_type !== head.content_type) {
        throw new ResultError('the chunks of a result must be all text, all bytes, or all JSON values')
      }
      if (head.content_type === JSON_TYPE) head.items = true
      yield encoded.body
    }
  }
  return {head, chunks: chunks(), empty: {head: {content_type: JSON_TYPE, items: true}, body: Buffer.from('[]')}}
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
  const isDecompressed = response.url && response.headers.has('content-encoding')
  const dropped = ['content-type', ...(isDecompressed ? ['content-encoding', 'content-length'] : [])]
  const headers = [...response.headers].filter(([name]) => !dropped.includes(name))
  const type = response.headers.get('content-type') ?? BYTES_TYPE
  const head = {content_type: type, http: {status: response.status, headers}}
  if (response.body === null) return {head, body: Buffer.alloc(0)}
  const reader = response.body.getReader()
  const first = await reader.read()
  if (first.done) return {head, body: Buffer.alloc(0)}
  // Don't stream a body that ends right after its first chunk.
  let next = reader.read()
  const second = await Promise.race([next, new Promise((resolve) => setImmediate(resolve, {}))])
  if (second.done) return {head, body: Buffer.from(first.value)}
  async function* chunks() {
    try {
      yield Buffer.from(first.value)
      for (let {done, value} = await next; !done; {done, value} = await reader.read()) {
        yield Buffer.from(value)
      }
    } finally {
      reader.cancel().catch(() => {})
    }
  }
  return {head, chunks: chunks()}
}

function encode(result, {allowNaN = false} = {}) {
  if (typeof result === 'string') {
    return {head: {content_type: TEXT_TYPE}, body: Buffer.from(result)}
  }
  if (ArrayBuffer.isView(result)) {
    const {buffer, byteOffset, byteLength} = result
    return {head: {content_type: BYTES_TYPE}, body: Buffer.from(buffer, byteOffset, byteLength)}
  }
  if (result instanceof ArrayBuffer) return {head: {content_type: BYTES_TYPE}, body: Buffer.from(result)}
  let text
  try {
    // `undefined` becomes null, like a missing return value in other languages.
    text = JSON.stringify(result ?? null, allowNaN ? undefined : sendable)
  } catch (error) {
    throw new ResultError(`the result can't be sent (${error.message}): ${RETURN_HINT}`)
  }
  if (text === undefined) throw new ResultError(`the result is a ${typeof result}: ${RETURN_HINT}`)
  return {head: {content_type: JSON_TYPE}, body: Buffer.from(text)}
}

const RETURN_HINT = 'return JSON values, a string, a Buffer or a Response'
