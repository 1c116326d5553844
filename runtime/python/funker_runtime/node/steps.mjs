/** Durable workflow steps, as in sdk/steps.py. They reach the job service through the gateway. */

import {AsyncLocalStorage} from 'node:async_hooks'
import {randomUUID} from 'node:crypto'
import {setTimeout as delay} from 'node:timers/promises'

import {describe} from './errors.mjs'

/** Delay between attempts to reach the job service. */
const RETRY_DELAY_MS = 500
/** With concurrent branches, how long no step must have run before a waiting one suspends the job. */
const QUIET_PERIOD_MS = 50
/** Minimum interval between progress updates. */
const PROGRESS_INTERVAL_MS = 200
/** The name of the step that is running in this context. */
const currentStep = new AsyncLocalStorage()

/** Returns a non-retryable error. */
const permanentError = (name, message) => Object.assign(new Error(message), {name, permanent: true})

const never = () => new Promise(() => {})

/** Returns the step functions of one call. `pause` suspends the job, given the steps that it waits for. */
export function stepsOf({callId, jobId}, {handoffAt, signal, pause}) {
  const run = randomUUID()
  const usedNames = new Set()
  const waiting = []
  let finishedSteps // of earlier runs, by name; undefined until loaded
  let previousStep
  let passed = 0 // the highest position of a finished step that this run has reached
  let active = 0 // steps that have been entered, including replayed and waiting ones
  let running = 0 // steps in progress
  let executed = 0 // step functions that this run has executed
  let quietSince = 0
  let progressSentAt = 0
  let delayedProgress // the timer of an update that came too early
  // Concurrent branches have no order. Once steps have overlapped, the main branch can't be identified.
  let isInOrder = true
  // A suspended run starts no step. Its promises never settle, so the handler can't catch anything.
  let isSuspended = false

  async function sendRequest(fields) {
    const {FUNKER_URL: url, FUNKER_TOKEN: token} = process.env
    if (!url) throw permanentError('Error', 'steps in JavaScript need the gateway: `funker up --http 8080`')
    const headers = {authorization: `Bearer ${token}`, 'content-type': 'application/json', 'x-parent-call-id': callId}
    const request = {method: 'POST', headers, body: JSON.stringify({id: jobId, ...fields})}
    for (;; await delay(RETRY_DELAY_MS, null, {signal})) {
      const response = await fetch(`${url}/function/funker.jobs`, request).catch(() => null)
      const reply = await response?.json().catch(() => null)
      if (reply && response.ok) return reply
      if (reply && (response.status === 500 || response.status < 429)) throw permanentError('Error', reply.message)
    }
  }

  async function outcome(name, work) {
    let value
    try {
      value = await currentStep.run(name, work)
    } catch (error) {
      return {failure: describe(error)}
    }
    try {
      return {value: JSON.parse(JSON.stringify(value ?? null))}
    } catch (error) {
      return {failure: {message: `its result isn't a JSON value (${error.message})`, permanent: true, has_run: true}}
    }
  }

  async function runStep(name, fields, work) {
    const record = await sendRequest({do: 'begin', name, run, all: !finishedSteps, ...fields, ...(isInOrder && {passed})})
    finishedSteps ??= new Map(record.steps.map((step) => [step.name, step]))
    if (record.state !== 'running') return record
    const result = await outcome(name, work)
    executed += 1
    const fail = (failure) => sendRequest({do: 'fail', name, run, failure})
    if (result.failure) return fail(result.failure)
    // The job service may refuse the result, for example if it exceeds the size of a request.
    return sendRequest({do: 'answer', name, ...result}).catch(({message}) => fail({message, has_run: true}))
  }

  /** Suspends the job once other branches have progressed as far as they can. Never returns. */
  async function suspend(name) {
    waiting.push(name)
    while (running || (!isInOrder && Date.now() < quietSince + QUIET_PERIOD_MS)) await delay(QUIET_PERIOD_MS / 10)
    isSuspended = true
    pause(waiting.join('\n'))
    await never()
  }

  async function replayOrRun(name, fields, work) {
    if (isSuspended) await never()
    if (usedNames.has(name)) throw permanentError('Error', `the job has two steps with the name '${name}'`)
    usedNames.add(name)
    isInOrder &&= active === 0
    active += 1
    let record = await finishedSteps?.get(name)
    if (isSuspended) await never()
    if (!record) {
      if (isInOrder && executed && Date.now() >= handoffAt) await suspend('')
      running += 1
      record = await runStep(name, fields, work).finally(() => { running -= 1; quietSince = Date.now() })
    }
    if (record.state !== 'done' && record.state !== 'dead') await suspend(name)
    active -= 1
    passed = Math.max(passed, record.position)
    return record
  }

  async function wait(kind, name, until) {
    if (!jobId || currentStep.getStore()) throw permanentError('Error', `only a job can ${kind}, and not within a step`)
    const {failure, value} = await replayOrRun(name, {kind, until})
    if (failure) throw permanentError('TimeoutError', failure.message)
    return value
  }

  return {
    async step(name, work) {
      if (isSuspended) await never()
      if (currentStep.getStore()) return work()
      previousStep = name
      const {failure, value} = await (jobId ? replayOrRun(name, {}, work) : outcome(name, work))
      if (failure) throw permanentError('StepFailed', `the step '${name}' has failed: ${failure.message}`)
      return value
    },
    async sleep(until, {name} = {}) {
      const baseName = isInOrder && previousStep ? `sleep after ${previousStep}`.slice(0, 240) : 'sleep'
      for (let number = 1; !name; number += 1) {
        const candidate = number > 1 ? `${baseName} (${number})` : baseName
        if (!usedNames.has(candidate)) name = candidate
      }
      await wait('sleep', name, until)
    },
    waitFor: (name, {within} = {}) => wait('wait', (previousStep = name), within ?? ''),
    async progress(fraction, text = '') {
      if (!jobId) return
      const update = {do: 'progress', fraction: Math.min(Math.max(fraction, 0), 1), text: text.slice(0, 200)}
      const send = () => {
        progressSentAt = Date.now()
        return sendRequest(update).catch(() => {})
      }
      clearTimeout(delayedProgress)
      const delayMs = progressSentAt + PROGRESS_INTERVAL_MS - Date.now()
      if (delayMs > 0 && fraction < 1) delayedProgress = setTimeout(send, delayMs).unref()
      else await send()
    },
  }
}
