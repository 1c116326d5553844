/** Steps of a job, as durable_steps.py has them. They reach the jobs' process through the gateway. */

import {AsyncLocalStorage} from 'node:async_hooks'
import {randomUUID} from 'node:crypto'
import {setTimeout as delay} from 'node:timers/promises'

import {describe} from './errors.mjs'

const RETRY_MS = 500, QUIET_MS = 50, PROGRESS_MS = 200
/** The step that runs in this context. */
const inside = new AsyncLocalStorage()

/** An error after which trying the job again is pointless. */
const final = (name, message) => Object.assign(new Error(message), {name, permanent: true})

const never = () => new Promise(() => {})

/** Returns the steps of one call. `pause` ends the call, with the names that it waits for. */
export function stepsOf({callId, jobId}, {fullAt, signal, pause}) {
  const run = randomUUID(), used = new Set(), waiting = []
  let known, before, passed = 0, active = 0, running = 0, taken = 0, quietSince = 0, toldAt = 0
  // Branches have no order. Once steps have overlapped, nothing tells the main line.
  let isInOrder = true
  // A suspended run begins no step. Its promises never settle, so the handler can't catch anything.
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

  /** Ends the call when other branches have come as far as they can. Never returns. */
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
