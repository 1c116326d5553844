/** The runtime's errors, and how errors are serialized for callers: name, message, and the handler's part of the stack. */

import path from 'node:path'
import {fileURLToPath} from 'node:url'

import {CallerError} from './caller_error.mjs'

/** Maximum length of an error's message, which could otherwise be a whole document. */
const MAX_MESSAGE_CHARS = 2000

const RUNTIME_DIR = path.dirname(fileURLToPath(import.meta.url))

/** Matches the first line of a stack that has the source location of a syntax error. */
export const SOURCE_LOCATION = /^(file:\/\/)?\/.*:\d+\n/

/** Thrown if the handler's name doesn't resolve to a function. The message explains why. */
export class HandlerError extends Error {
  name = 'HandlerError'
}

/** Thrown if a body doesn't match its content type. */
export class ValueError extends Error {
  name = 'ValueError'
}

/** Thrown if a result can't be encoded. A retry would fail in the same way. */
export class ResultError extends ValueError {}

/** Returns a non-retryable error. */
export const permanentError = (name, message) => Object.assign(new Error(message), {name, permanent: true})

/** By `CallError`, the failure that a step stores for it. */
export const failureOf = new WeakMap()

/** Returns the response in a step's failure, which client/failed_responses.py describes. */
export function responseOf(text) {
  const {http: {status, headers}, content_type: contentType, body} = JSON.parse(text)
  const type = contentType.split('; funker-types=')[0]
  return new Response(Buffer.from(body, 'base64'), {status, headers: [...headers, ['content-type', type]]})
}

/** Returns the file and the line in the handler's code that has led to this call, or ''. */
export function handlerLine() {
  const frame = new Error().stack.split('\n').slice(1).find((line) => !isInternal(line))
  return /([^/]+:\d+):\d+\)?$/.exec(frame ?? '')?.[1] ?? ''
}

/** Returns {message, exception_type, traceback, permanent}. The runtime's own errors get no stack. */
export function describe(error) {
  try {
    return report(error)
  } catch { // reading the error's name or message threw; don't crash the other calls in this process
    return {message: 'an error that can\'t be described', exception_type: 'Error', traceback: ''}
  }
}

function report(error) {
  const type = typeName(error)
  const text = textOf(error)
  if (error instanceof CallerError) {
    const http = {status: error.status, headers: error.headers}
    return {message: truncate(text), exception_type: type, traceback: '', code: 'bad_request', http}
  }
  if (error instanceof HandlerError || error instanceof ValueError) {
    const permanent = error instanceof ResultError
    return {message: text, exception_type: type, traceback: '', permanent, code: error.code}
  }
  return {
    message: truncate(text ? `${type}: ${text}` : type) + (error?.advice ?? ''),
    exception_type: type,
    traceback: traceback(error),
    ...(error?.permanent === true && {permanent: true}),
  }
}

function typeName(error) {
  if (!(error instanceof Error)) return typeof error // handlers can throw anything
  // A subclass that doesn't set `name` inherits the name `Error`.
  const name = error.name === 'Error' ? error.constructor?.name : error.name
  return String(name || 'Error').slice(0, 256)
}

function textOf(error) {
  try {
    return String(error instanceof Error ? error.message : error)
  } catch {
    return '(its text threw an error in turn)'
  }
}

function traceback(error, depth = 0) {
  if (!(error instanceof Error)) return `${typeName(error)}: ${truncate(textOf(error))}\n`
  const stack = typeof error.stack === 'string' ? error.stack : ''
  const lines = stack.split('\n')
  // The stack of a syntax error begins with its source location.
  const location = SOURCE_LOCATION.test(stack) ? lines.slice(0, 3) : []
  const frames = lines.filter((line) => /^ {4}at /.test(line) && !isInternal(line))
  const entries = [...location, truncate(`${typeName(error)}: ${textOf(error)}`), ...frames]
  let text = `${entries.join('\n')}\n`
  if (error.cause !== undefined && depth < 5) {
    text += `Caused by ${traceback(error.cause, depth + 1)}`
  }
  return text
}

/** Whether a frame belongs to the runtime or to Node.js. */
function isInternal(line) {
  return /[( ]node:/.test(line) || line.includes(`${RUNTIME_DIR}/`)
}

function truncate(text) {
  return text.length <= MAX_MESSAGE_CHARS ? text : `${text.slice(0, MAX_MESSAGE_CHARS)}…`
}
