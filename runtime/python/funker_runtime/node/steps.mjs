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
const inside = new AsyncLocalStorage()

/** Returns a non-retryable error. */
const final = (name, message) => Object.assign(new Error(message), {name, permanent: true})

const never = () => new Promise(() => {})

/** Returns the step functions of one call. `pause` suspends the job, given the steps that it waits for. */
export function stepsOf({callId, jobId}, {fullAt, signal, pause}) {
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
  // Concurrent branches have no order. Once steps have overlapped, the main branch can't be identified.
  let isInOrder = true
  // A suspended run starts no step. Its promises never settle, so the handler can't catch anything.
  let isSuspended = false

  async function ask(fields) {
    const {FUNKER_URL: url, FUNKER_TOKEN: token} = process.env
    if (!url) throw final('Error', 'steps in JavaScript need the gateway: `funker up --http 8080`')
    const headers = {authorization: `Bearer ${token}`, 'content-type': 'application/json', 'x-parent-call-id': callId}
    const request = {method: 'POST', headers, body: JSON.stringify({id: jobId, ...fields})}
    for (;; await delay(RETRY_MS, null, {signal})) {
      const response = await fetch(`${url}/function/funker.jobs`, request).catch(() => null)
      const said = await response?.json().catch(() => null)
      if (said && response.ok) return said
      if (said && (response.status === 500 || response.status < 429)) throw final('Error', said.message)
    }
  }

  async function outcome(name, work) {
    let value
    try {
      value = await inside.run(name, work)
    } catch (error) {
      return {failure: describe(error)}
    }
    try {
      return {value: JSON.parse(JSON.stringify(value ?? null))}
    } catch (error) {
      return {failure: {...describe(error), permanent: true}}
    }
  }

  async function anew(name, more, work) {
    const found = await ask({do: 'begin', name, run, all: !known, ...more, ...(isInOrder && {passed})})
    known ??= new Map(found.steps.map((each) => [each.name, each]))
    if (found.state !== 'running') return found
    const said = await outcome(name, work)
    taken += 1
    return ask(said.failure ? {do: 'fail', name, run, ...said} : {do: 'answer', name, ...said})
  }

  /** Suspends the job once other branches have progressed as far as they can. Never returns. */
  async function stop(name) {
    waiting.push(name)
    while (running || (!isInOrder && Date.now() < quietSince + QUIET_MS)) await delay(QUIET_MS / 10)
    isSuspended = true
    pause(waiting.join('\n'))
    await never()
  }

  async function take(name, more, work) {
    if (isSuspended) await never()
    if (used.has(name)) throw final('Error', `the job has two steps with the name '${name}'`)
    used.add(name)
    isInOrder &&= active === 0
    active += 1
    let found = await known?.get(name)
    if (isSuspended) await never()
    if (!found) {
      if (isInOrder && taken && Date.now() >= fullAt) await stop('')
      running += 1
      found = await anew(name, more, work).finally(() => { running -= 1; quietSince = Date.now() })
    }
    if (found.state !== 'done' && found.state !== 'dead') await stop(name)
    active -= 1
    passed = Math.max(passed, found.position)
    return found
  }

  async function wait(kind, name, until) {
    if (!jobId || inside.getStore()) throw final('Error', `only a job can ${kind}, and not within a step`)
    const {failure, value} = await take(name, {kind, until})
    if (failure) throw final('TimeoutError', failure.message)
    return value
  }

  return {
    async step(name, work) {
      if (isSuspended) await never()
      if (inside.getStore()) return work()
      before = name
      const {failure, value} = await (jobId ? take(name, {}, work) : outcome(name, work))
      if (failure) throw final('StepFailed', `the step '${name}' has failed: ${failure.message}`)
      return value
    },
    async sleep(until, {name} = {}) {
      const first = isInOrder && before ? `sleep after ${before}`.slice(0, 240) : 'sleep'
      for (let number = 1; !name; number += 1) {
        const free = number > 1 ? `${first} (${number})` : first
        if (!used.has(free)) name = free
      }
      await wait('sleep', name, until)
    },
    waitFor: (name, {within} = {}) => wait('wait', (before = name), within ?? ''),
    async progress(fraction, text = '') {
      if (!jobId || (Date.now() < toldAt + PROGRESS_MS && fraction < 1)) return
      toldAt = Date.now()
      await ask({do: 'progress', fraction: Math.min(Math.max(fraction, 0), 1), text: text.slice(0, 200)}).catch(() => {})
    },
  }
}
