/**
 * `call`, `submit` and `publish`. Each is an *effect*, as in client/effects.py: it has an `action`, an
 * `input` that is the same only for the same arguments, and `send(key)`, which resolves to its outcome.
 * That is a {value}, or a {failure} whose fields are text and booleans, so that a step can store it.
 */

import {randomUUID} from 'node:crypto'

import {submitFields} from './child_options.mjs'
import {describe, failureOf, permanentError, responseOf} from './errors.mjs'
import {askBuiltin, post} from './gateway.mjs'
import {sendRequest} from './job_service.mjs'
import {parse, restorable} from './values.mjs'

/** The codes of calls that have ended without a word from their handler, which may have had its effect. */
const INTERRUPTIONS = ['function_timeout', 'function_crashed', 'replica_lost', 'deadline_exceeded', 'router_unavailable']
/** The statuses of 4xx for which jobs and steps use their retries. */
export const RETRIED_STATUSES = [408, 429]
/** client/failed_responses.py explains these. */
const QUOTED_BYTES = 500
const MAX_BODY_BYTES = 16 * 1024
const LONG_POLL_S = 60

/** Returns the {type, body} of an input. Throws if JSON would change it. */
function encoded(input) {
  if (input instanceof Uint8Array) return {type: 'application/octet-stream', body: Buffer.from(input)}
  try {
    return {type: 'application/json', body: Buffer.from(JSON.stringify(input, restorable))}
  } catch (error) {
    throw permanentError('TypeError', `the input can't be sent (${error.message})`)
  }
}

function decoded({headers, body}) {
  const type = headers['content-type'] ?? ''
  if (/^application\/(.+\+)?json\b/.test(type)) return body.length ? parse(body.toString()) : null
  return type.startsWith('text/') ? body.toString() : body
}

/** Whether a response is the gateway's own error, and not the function's. */
const isInternal = ({headers}) => 'x-openfaas-internal' in headers

/** A status of 400 or more is a failure. */
function outcomeOf(subject, response) {
  const {status, headers: {'content-type': type = '', ...headers}, body} = response
  if (status < 400) return {value: decoded(response)}
  const code = /^\{\s*"error":\s*"(\w+)"/.exec(body.subarray(0, QUOTED_BYTES))?.[1]
  const pairs = Object.entries(headers).filter(([name]) => name !== 'content-length').flatMap(([name, values]) => [values].flat().map((value) => [name, value]))
  const failure = {
    message: `${subject} responded with status ${status}: ${body.subarray(0, QUOTED_BYTES).toString().trim()}`,
    status: String(status),
    response: JSON.stringify({http: {status, headers: pairs}, content_type: type, body: body.subarray(0, MAX_BODY_BYTES).toString('base64')}),
    timed_out: INTERRUPTIONS.includes(code),
    permanent: status < 500 && !RETRIED_STATUSES.includes(status) && !isInternal(response),
  }
  return {failure}
}

/** Takes the reply to the request `result`. */
function outcomeOfJob({id, state, failure, failure_http: http, value, body, content_type: type = 'application/json'}) {
  const content = body === undefined ? Buffer.from(JSON.stringify(value) ?? failure?.message ?? '') : Buffer.from(body, 'base64')
  const response = {status: http?.status ?? 200, headers: {...Object.fromEntries(http?.headers ?? []), 'content-type': type}, body: content}
  if (state === 'done' || http) return outcomeOf(`the job ${id}`, response)
  return {failure: {message: `the job ${id} is ${state}: ${failure?.message ?? 'it has no result'}`}}
}

/** Returns the value of an outcome or of a step's entry, or throws its `CallError`. */
function valueOf({failure, value, body}) {
  if (!failure) return body === undefined ? value : Buffer.from(body, 'base64')
  const error = Object.assign(new Error(failure.message), {name: 'CallError', mayHaveRun: Boolean(failure.timed_out), permanent: Boolean(failure.permanent)})
  if (failure.response) Object.assign(error, {status: Number(failure.status), response: responseOf(failure.response)})
  failureOf.set(error, failure)
  throw error
}

/** Returns the functions of one call. `perform` sends or replays an effect, and resolves to its outcome. */
export function effectsOf(call, perform, onSubmitted) {
  async function effect(action, input, isRepeatable, send) {
    const failed = (error) => {
      const {message, permanent} = describe(error)
      // A connection that has broken off may have delivered its request.
      return {failure: {message, permanent: Boolean(permanent), timed_out: !permanent && error.code !== 'ECONNREFUSED'}}
    }
    return valueOf(await perform({action, input, isRepeatable, send: (key) => send(key).catch(failed)}))
  }

  const resultOf = (id) => effect('result of a job', id, true, async () => {
    const request = JSON.stringify({do: 'result', id, wait: LONG_POLL_S})
    for (;;) {
      const reply = parse(String(await askBuiltin(call, 'funker.jobs', 'application/json', request)))
      if (!['waiting', 'running'].includes(reply.state)) return outcomeOfJob(reply)
    }
  })

  return {
    async call(name, input = {}, {deadline, idempotent = false, ...unknown} = {}) {
      for (const option of Object.keys(unknown)) throw permanentError('TypeError', `call has no option ${option}`)
      const {type, body} = encoded(input)
      const headers = {'content-type': type, ...(deadline != null && {'x-timeout': String(deadline)})}
      // A connection of its own, because the gateway may close an idle one just as the request is sent.
      const send = async () => outcomeOf(name, await post(call, name, body, {headers, agent: false}))
      return effect(`call ${name}`, body, idempotent, send)
    },
    async submit(name, input = {}, options = {}) {
      const {type, body} = encoded(input)
      const fields = submitFields(options)
      const id = await effect(`submit ${name}`, body, true, async (key) => {
        // The key makes it safe to repeat the request.
        const request = {do: 'submit', function: name, content_type: type, body: body.toString('base64'), idempotency_key: key || randomUUID()}
        return {value: onSubmitted(await sendRequest(call, {...request, ...fields}))}
      })
      return {id, result: () => resultOf(id)}
    },
    async publish(type, data = {}, attributes = {}) {
      const {type: contentType, body} = encoded(data)
      const event = {datacontenttype: contentType, ...attributes, type, data_base64: body.toString('base64')}
      return effect(`publish ${type}`, JSON.stringify(event), true, async (key) => {
        const id = event.id ?? (key || randomUUID())
        await sendRequest(call, {do: 'publish', events: [{...event, id}]})
        return {value: id}
      })
    },
  }
}
