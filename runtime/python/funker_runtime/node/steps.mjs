/** The API for durable workflows, as in sdk/steps.py and sdk/child_jobs.py. */

import {AsyncLocalStorage, AsyncResource} from 'node:async_hooks'

import {Activity, unwatched} from './activity.mjs'
import {CallerError} from './caller_error.mjs'
import {submitFields} from './child_options.mjs'
import {trackCombinators, trackWaits} from './child_waits.mjs'
import {digestOf} from './effect_steps.mjs'
import {effectsOf, RETRIED_STATUSES} from './effects.mjs'
import {describe, failureOf, permanentError, responseOf} from './errors.mjs'
import {runHandler} from './job_handler.mjs'
import {sendRequest} from './job_service.mjs'
import {Run} from './run.mjs'
import {MARGIN_MS} from './step_timeouts.mjs'
import {restorable} from './values.mjs'

/** Minimum interval between progress updates. */
const PROGRESS_INTERVAL_MS = 200
/** sdk/child_jobs.py explains these. */
const MAX_BATCH_NAME_LENGTH = 200
const BATCH_SIZE = 100
const DIGEST_LENGTH = 16
/** The size of the inputs in one request of `startChildren`, in characters. A larger input is sent alone. */
const MAX_BATCH_LENGTH = 256 * 1024
/** The name of the step that is running in this context. */
const currentStep = new AsyncLocalStorage()
const JOB_ID = /^[0-9a-f]{32}$/

const digestOfInputs = (total, inputs) => digestOf(JSON.stringify([total, inputs]), DIGEST_LENGTH)
const never = () => new Promise(() => {})

/**
 * Marks the promises of an async function as handled. A step can fail while the handler awaits
 * another one, and Node would end the process for that, with all its jobs.
 */
const awaitableLater = (operation) => (...parameters) => {
  const promise = operation(...parameters)
  promise.catch(() => {})
  return promise
}

/** Returns the input of a child job. Throws if JSON would change it. */
function checked(value) {
  try {
    JSON.stringify(value, restorable)
  } catch (error) {
    throw permanentError('TypeError', `the input of the child job can't be sent (${error.message})`)
  }
  return value
}

/** Splits the requests of `startChildren`, so that each part fits into a request. */
function splitBySize(jobs) {
  const parts = [[]]
  let length = 0
  for (const job of jobs) {
    const jobLength = JSON.stringify(job).length
    if (length && length + jobLength > MAX_BATCH_LENGTH) {
      parts.push([])
      length = 0
    }
    parts.at(-1).push(job)
    length += jobLength
  }
  return parts
}

/** Runs a step's function, and returns its `value` or its `failure`. */
async function outcomeOf(name, work, {scope, timeoutS, noRetry = []}) {
  const controller = new AbortController()
  let timer
  let value
  try {
    const timeout = new Promise((_, reject) => {
      if (timeoutS) timer = setTimeout(() => { reject(controller); controller.abort() }, Math.min(1000 * timeoutS, 2 ** 31 - 1))
    })
    value = await Promise.race([timeout, currentStep.run(name, work, {signal: controller.signal, idempotencyKey: `${scope}:${name}`})])
  } catch (error) {
    if (error === controller) {
      const message = `it exceeded its timeout of ${timeoutS}s, and may have had an effect`
      return {failure: {message, exception_type: 'TimeoutError', timed_out: true}}
    }
    const failure = {...describe(error), ...failureOf.get(error)}
    // The job service stores only text and booleans.
    const isFinal = (failure.http && !RETRIED_STATUSES.includes(failure.http.status)) || [noRetry].flat().some((type) => error instanceof type)
    const refusal = failure.http && {http: JSON.stringify(failure.http), status: String(failure.http.status)}
    return {failure: {...failure, ...refusal, ...(isFinal && {permanent: true})}}
  } finally {
    clearTimeout(timer)
  }
  try {
    return {value: JSON.parse(JSON.stringify(value ?? null, restorable))}
  } catch (error) {
    return {failure: {message: `its result isn't a JSON value (${error.message})`, permanent: true, has_run: true}}
  }
}

function resultOf(name, {failure, value, body, content_type: contentType}) {
  if (failure) {
    const error = failure.http
      ? Object.assign(new CallerError(failure.message, JSON.parse(failure.http)), {name: 'StepFailed'})
      : permanentError('StepFailed', `the step '${name}' has failed: ${failure.message}`)
    const mayHaveRun = Boolean(failure.timed_out || failure.is_lost)
    if (failure.response) error.response = responseOf(failure.response)
    throw Object.assign(error, {exceptionType: failure.exception_type, mayHaveRun}, failure.status && {status: Number(failure.status)})
  }
  if (body === undefined) return value
  return contentType.startsWith('text/') ? Buffer.from(body, 'base64').toString() : Buffer.from(body, 'base64')
}

/**
 * Returns the workflow functions of one call, {callId, jobId, signal, startedAt, timeoutMs}.
 * `runJob` runs a job's handler, as `runHandler` describes.
 */
export function workflowOf(call) {
  const activity = new Activity()
  const run = call.jobId ? new Run(call, activity) : undefined
  const warnedTopics = new Set()
  let previousStep
  let progressSentAt = 0
  let delayedProgress // the timer of an update that came too early

  function requireJob(action) {
    if (!run || currentStep.getStore()) throw permanentError('Error', `only a job can ${action}, and not within a step`)
  }

  function warnOnce(topic, text) {
    if (!warnedTopics.has(topic)) console.warn(`funker: ${text}`)
    warnedTopics.add(topic)
  }

  function refuseUnknown(action, options) {
    for (const option of Object.keys(options)) throw permanentError('TypeError', `${action} has no option ${option}`)
  }

  function submittedId({id, warnings = []}) {
    for (const text of warnings) warnOnce(text, text)
    return id
  }

  function stopJob(message, type = 'Error') {
    run.stop(permanentError(type, message))
    return never()
  }

  function stopForOtherValues(name) {
    const message = `the step '${name}' has started children for other values than this replay has, or in another order`
    return stopJob(`${message}. Read changing data in a step`, 'ReplayDiverged')
  }

  function reachChild(name, id) {
    const operation = {name: `result of ${name}`, kind: 'child', fields: {child: id}}
    const ended = run.reach(operation)
    trackCombinators()
    const result = awaitableLater(async () => {
      const entry = await ended
      return entry.omitted ? stopJob(entry.omitted) : resultOf(operation.name, entry)
    })
    return {id, result: () => trackWaits(result(), operation)}
  }

  /** `starts` is as in the operations of `Replay`. */
  async function step(name, work, {no_retry: noRetryAlias, noRetry: classes = noRetryAlias, ...options} = {}, starts = undefined) {
    if (run?.isClosed) await never()
    const noRetry = [classes ?? []].flat()
    if (!noRetry.every((type) => type?.prototype)) throw permanentError('TypeError', `noRetry of the step '${name}' needs error classes`)
    const scope = call.jobId || call.callId
    if (currentStep.getStore()) return work({signal: new AbortController().signal, idempotencyKey: `${scope}:${currentStep.getStore()}`})
    if (!run) return resultOf(name, await outcomeOf(name, work, {scope}))
    previousStep = name
    for (const [option, value] of Object.entries(options)) {
      if (value == null) delete options[option]
      else if (typeof value === 'number' && !Number.isFinite(value)) options[option] = String(value) // JSON would send null
    }
    // Bound, so that the function runs in the context of the branch that has reached the step.
    const execute = AsyncResource.bind((timeoutS) => {
      const leftMs = call.startedAt + call.timeoutMs - Date.now()
      if (timeoutS && 1000 * timeoutS > leftMs + MARGIN_MS) {
        warnOnce('timeout', `the step '${name}' has a timeout of ${timeoutS}s, but its call ends in ${Math.round(leftMs / 1000)}s. Raise the function's \`--timeout\``)
      }
      return unwatched(() => outcomeOf(name, work, {scope, timeoutS, noRetry}))
    })
    return resultOf(name, await run.reach({name, kind: 'step', fields: {options}, starts, execute}))
  }

  /** Only outside of steps does a job record its effects. */
  const perform = (effect) => (run && !currentStep.getStore() ? run.perform(effect) : effect.send(''))

  const steps = {
    ...effectsOf(call, perform, submittedId),
    step: (name, work, options) => step(name, work, options),
    async sleep(until, {name, ...unknown} = {}) {
      requireJob('sleep')
      refuseUnknown('sleep', unknown)
      const generatedName = previousStep ? `sleep after ${previousStep}`.slice(0, 240) : 'sleep'
      await run.reach({name: name || generatedName, kind: 'sleep', fields: {until}, isUnnamed: !name})
    },
    async waitFor(name, {within, ...unknown} = {}) {
      requireJob('wait')
      refuseUnknown('waitFor', unknown)
      if (within == null) throw permanentError('TypeError', `waitFor('${name}') needs a time limit, such as {within: '14d'}`)
      previousStep = name
      const entry = await run.reach({name, kind: 'wait', fields: {until: within}})
      if (entry.failure) throw permanentError('TimeoutError', entry.failure.message)
      return resultOf(name, entry)
    },
    async startChild(name, functionName, value = {}, options = {}) {
      requireJob('start a child job')
      const fields = submitFields(options)
      const submit = ({idempotencyKey}) =>
        sendRequest(call, {do: 'submit', function: functionName, value: checked(value), ...fields, idempotency_key: fields.idempotency_key || idempotencyKey}).then(submittedId)
      const starts = {function: String(functionName), digest: ''}
      try {
        starts.digest = digestOfInputs(1, [value])
      } catch { /* the step fails for the same reason, where the handler may expect that */ }
      const id = await step(name, submit, {idempotent: true}, starts)
      if (!JOB_ID.test(id)) await stopJob(`'${name}' is a child job now, but the job has recorded a step`, 'ReplayDiverged')
      return reachChild(name, id)
    },
    async startChildren(name, functionName, values, options = {}) {
      requireJob('start a child job')
      if (name.length > MAX_BATCH_NAME_LENGTH) throw permanentError('RangeError', `the name of child jobs has more than ${MAX_BATCH_NAME_LENGTH} characters`)
      const fields = submitFields(options)
      if (fields.idempotency_key) throw permanentError('TypeError', "children can't share an idempotencyKey. Use startChild")
      const inputs = [...values]
      if (!inputs.length && run.hasRecorded(`${name} from 0`)) await stopForOtherValues(`${name} from 0`)
      const starts = {function: String(functionName), digest: ''}
      const children = []
      for (let start = 0; start < inputs.length; start += BATCH_SIZE) {
        const batch = inputs.slice(start, start + BATCH_SIZE)
        const digest = digestOfInputs(inputs.length, batch)
        const submit = async ({idempotencyKey}) => {
          const jobs = batch.map((value, number) => ({function: functionName, value: checked(value), ...fields, idempotency_key: `${idempotencyKey}:${number}`}))
          const submitted = []
          for (const part of splitBySize(jobs)) submitted.push(...await sendRequest(call, {do: 'submit_many', jobs: part}))
          return {ids: submitted.map(submittedId), digest}
        }
        const {ids, digest: recorded} = await step(`${name} from ${start}`, submit, {idempotent: true}, starts)
        if (recorded !== digest) await stopForOtherValues(`${name} from ${start}`)
        children.push(...ids.map((id, number) => reachChild(`${name} ${start + number}`, id)))
      }
      return children
    },
    patched: (name) => run.patched(name),
    async progress(fraction, text = '') {
      if (!run) return
      const update = {do: 'progress', fraction: Math.min(Math.max(fraction, 0), 1), text: text.slice(0, 200)}
      const send = () => {
        progressSentAt = Date.now()
        return sendRequest(call, update).catch(() => {})
      }
      clearTimeout(delayedProgress)
      const delayMs = progressSentAt + PROGRESS_INTERVAL_MS - Date.now()
      if (delayMs > 0 && fraction < 1) delayedProgress = setTimeout(send, delayMs).unref()
      else await send()
    },
  }

  if (run) {
    for (const name of ['step', 'waitFor', 'startChild', 'startChildren']) steps[name] = awaitableLater(steps[name])
  }

  const runJob = (handler, hints) => runHandler(handler, {...hints, run, activity, signal: call.signal})
  return {steps, runJob}
}
