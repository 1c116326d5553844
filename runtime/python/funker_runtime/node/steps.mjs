/** The API for durable workflows, as in sdk/steps.py and sdk/child_jobs.py. */

import {AsyncLocalStorage, AsyncResource} from 'node:async_hooks'

import {Activity, unwatched} from './activity.mjs'
import {describe, permanentError} from './errors.mjs'
import {Run, sendRequest} from './run.mjs'

/** Minimum interval between progress updates. */
const PROGRESS_INTERVAL_MS = 200
/** The name of the step that is running in this context. */
const currentStep = new AsyncLocalStorage()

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

/** A replacer for JSON.stringify that reports objects such as Map and Response, which become {}. */
const warnOfLostContent = (name) => (_, value) => {
  const type = value?.[Symbol.toStringTag]
  if (type && typeof value === 'object' && !Object.keys(value).length) {
    console.warn(`funker: the step '${name}' returns a ${type}, which is stored as {}. Return JSON values`)
  }
  return value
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
    return {failure: {...describe(error), ...([noRetry].flat().some((type) => error instanceof type) && {permanent: true})}}
  } finally {
    clearTimeout(timer)
  }
  try {
    return {value: JSON.parse(JSON.stringify(value ?? null, warnOfLostContent(name)))}
  } catch (error) {
    return {failure: {message: `its result isn't a JSON value (${error.message})`, permanent: true, has_run: true}}
  }
}

function resultOf(name, {failure, value, body, content_type: contentType}) {
  if (failure) {
    throw Object.assign(permanentError('StepFailed', `the step '${name}' has failed: ${failure.message}`), {exceptionType: failure.exception_type})
  }
  if (body === undefined) return value
  return contentType.startsWith('text/') ? Buffer.from(body, 'base64').toString() : Buffer.from(body, 'base64')
}

/**
 * Returns the workflow functions of one call, {callId, jobId, signal, startedAt, timeoutMs}.
 * `runJob` runs a job's handler, and resolves to its {result} or to the body of a {pause}.
 */
export function workflowOf(call) {
  const activity = new Activity()
  const run = call.jobId ? new Run(call, activity) : undefined
  let previousStep
  let progressSentAt = 0
  let delayedProgress // the timer of an update that came too early

  function requireJob(action) {
    if (!run || currentStep.getStore()) throw permanentError('Error', `only a job can ${action}, and not within a step`)
  }

  async function step(name, work, {noRetry, ...options} = {}) {
    if (run?.isClosed) await never()
    const scope = call.jobId || call.callId
    if (currentStep.getStore()) return work({signal: new AbortController().signal, idempotencyKey: `${scope}:${currentStep.getStore()}`})
    if (!run) return resultOf(name, await outcomeOf(name, work, {scope}))
    previousStep = name
    // Bound, so that the function runs in the context of the branch that has reached the step.
    const execute = AsyncResource.bind((timeoutS) => unwatched(() => outcomeOf(name, work, {scope, timeoutS, noRetry})))
    return resultOf(name, await run.reach({name, kind: 'step', fields: {options}, execute}))
  }

  const steps = {
    step,
    async sleep(until, {name} = {}) {
      requireJob('sleep')
      const generatedName = previousStep ? `sleep after ${previousStep}`.slice(0, 240) : 'sleep'
      await run.reach({name: name || generatedName, kind: 'sleep', fields: {until}, isUnnamed: !name})
    },
    async waitFor(name, {within} = {}) {
      requireJob('wait')
      if (within == null) throw permanentError('TypeError', `waitFor('${name}') needs a time limit, such as {within: '14d'}`)
      previousStep = name
      const entry = await run.reach({name, kind: 'wait', fields: {until: within}})
      if (entry.failure) throw permanentError('TimeoutError', entry.failure.message)
      return resultOf(name, entry)
    },
    async startChild(name, functionName, value = {}, options = {}) {
      requireJob('start a child job')
      const submit = ({idempotencyKey}) =>
        sendRequest(call, {do: 'submit', function: functionName, value, idempotency_key: idempotencyKey, ...options}).then(({id}) => id)
      const id = await step(name, submit, {idempotent: true})
      const ended = run.reach({name: `result of ${name}`, kind: 'child', fields: {child: id}})
      return {id, result: awaitableLater(async () => resultOf(`result of ${name}`, await ended))}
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
    for (const name of ['step', 'waitFor', 'startChild']) steps[name] = awaitableLater(steps[name])
  }

  async function runJob(handler, {hasSteps, hasPatches, isStreamed}) {
    if (hasPatches) await run.preload()
    const close = () => { run.close(); activity.close() }
    call.signal?.addEventListener('abort', close)
    if (hasSteps) activity.watch()
    const finished = activity.run(async () => ({result: await handler()})).catch(async (error) => {
      await run.drain()
      throw error
    })
    let outcome
    try {
      return (outcome = await Promise.race([run.stopped.then((pause) => ({pause})), finished]))
    } finally {
      // A generator takes its steps only while its result is being sent.
      if (isStreamed(outcome?.result)) activity.close()
      else close()
    }
  }

  return {steps, runJob}
}
