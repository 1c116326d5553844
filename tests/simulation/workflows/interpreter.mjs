/** A process that runs the workflows of model.py on the JavaScript runtime. harness.py describes the messages. */

import http from 'node:http'
import {createInterface} from 'node:readline'
import {setTimeout as delay} from 'node:timers/promises'

import {workflowOf} from '../../../runtime/python/funker_runtime/node/steps.mjs'

const TIMER_S = 0.003
const YEAR_S = 365 * 24 * 3600

const replies = new Map()
const controllers = new Map()
let lastId = 0

const send = (message) => process.stdout.write(`${JSON.stringify(message)}\n`)
const ask = (message) => new Promise((resolve) => {
  replies.set((lastId += 1), resolve)
  send({id: lastId, ...message})
})

process.env.FUNKER_URL = 'stdio:'
http.request = (_, {headers}, onResponse) => ({
  on() { return this },
  async end(body) {
    const {value, error} = await ask({call: headers['x-parent-call-id'], request: JSON.parse(body)})
    onResponse({statusCode: error ? 500 : 200, toArray: async () => [Buffer.from(JSON.stringify(value ?? {message: error}))]})
  },
})

class Failure {
  constructor(facts) {
    this.facts = facts
  }
}

/** Returns a rejection handler for failures. All other errors pass through it. */
const onFailure = (handle) => (error) => {
  if (!(error instanceof Failure)) throw error
  return handle(error)
}

function interpret(call, {workflow, hour_s: hourS}, {step, sleep, waitFor, startChild, startChildren, patched}) {
  function observe(facts, name, outcome) {
    send({call, observed: name, outcome})
    return {...facts, [name]: outcome}
  }

  async function effect(name, facts) {
    const {value, error} = await ask({call, effect: name, facts})
    if (error) throw new RangeError(error)
    return value
  }

  const run = (node, suffix, facts) => kinds[node.kind](node, node.name + suffix, suffix, facts)
  const kinds = {
    async step({retries, hangs, idempotent}, name, _, facts) {
      const policy = {retries, idempotent, backoff: hourS, timeout: hangs ? TIMER_S : undefined}
      try {
        return observe(facts, name, await step(name, () => effect(name, facts), policy))
      } catch (error) {
        if (error.name !== 'StepFailed') throw error
        throw new Failure(observe(facts, name, error.exceptionType === 'TimeoutError' ? 'timeout' : 'failed'))
      }
    },
    async sleep({hours, is_named: isNamed}, name, _, facts) {
      await sleep(hours * hourS, isNamed ? {name} : {})
      return observe(facts, name, 'slept')
    },
    async wait({signal, hours}, name, _, facts) {
      try {
        return observe(facts, name, await waitFor(name, {within: signal === 'in time' ? YEAR_S : hours * hourS}))
      } catch (error) {
        if (error.name !== 'TimeoutError') throw error
        throw new Failure(observe(facts, name, 'timeout'))
      }
    },
    async child(node, name, _, facts) {
      const child = await startChild(name, node.function, node.input)
      return node.is_awaited === false ? facts : observe(facts, name, await child.result())
    },
    async children(node, name, _, facts) {
      const children = await startChildren(name, node.function, node.inputs)
      return observe(facts, name, await Promise.all(children.map((child) => child.result())))
    },
    patched({children: [newPath, oldPath]}, name, suffix, facts) {
      return run(patched(name) ? newPath : oldPath, suffix, facts)
    },
    async raise(_node, _name, _suffix, facts) {
      throw new Failure(facts)
    },
    async sequence({children}, _, suffix, facts) {
      for (const child of children) facts = await run(child, suffix, facts)
      return facts
    },
    async loop({children: [body]}, name, suffix, facts) {
      const count = await step(name, () => effect(name, facts))
      let current = observe(facts, name, count)
      for (let number = 0; number < count; number += 1) current = await run(body, `${suffix}.${number}`, current)
      return current
    },
    try({children: [body, fallback]}, _, suffix, facts) {
      return run(body, suffix, facts).catch(onFailure((failure) => run(fallback, suffix, failure.facts)))
    },
    async timer({children: [fallback]}, name, suffix, facts) {
      const outcome = await Promise.race([waitFor(name, {within: YEAR_S}), delay(1000 * TIMER_S, 'expired')])
      return run(fallback, suffix, observe(facts, name, outcome))
    },
    async gather({children}, name, suffix, facts) {
      const branches = children.map((child, index) => run(child, suffix, facts).catch(onFailure((failure) => {
        throw new Failure({...failure.facts, [name]: index})
      })))
      const ends = await Promise.all(branches).catch(onFailure((failure) => {
        throw new Failure(observe(failure.facts, name, failure.facts[name]))
      }))
      return Object.assign({}, ...ends)
    },
    async race({children}, name, suffix, facts) {
      const branches = children.map(async (child, index) => [index, await run(child, suffix, facts).catch(onFailure((failure) => failure))])
      const [winner, end] = await Promise.race(branches)
      if (end instanceof Failure) throw new Failure(observe(end.facts, name, winner))
      return observe(end, name, winner)
    },
  }
  return run(workflow, '', {})
}

async function runCall({start: call, job, timeout_s: timeoutS, handoff_s: handoffS, arguments: input}) {
  const controller = new AbortController()
  controllers.set(call, controller)
  // The handoff comes after half of the timeout, so the call is backdated.
  const startedAt = Date.now() - 1000 * (timeoutS / 2 - handoffS)
  const {steps, runJob} = workflowOf({callId: call, jobId: job, signal: controller.signal, startedAt, timeoutMs: 1000 * timeoutS})
  try {
    const {result, pause} = await runJob(() => interpret(call, input, steps), {hasSteps: true, hasPatches: JSON.stringify(input).includes('patched')})
    send({call, end: pause === undefined ? {result: JSON.stringify(result)} : {pause}})
  } catch (error) {
    send({call, end: {error: String(error)}})
  }
  controllers.delete(call)
}

createInterface({input: process.stdin}).on('close', () => process.exit(0)).on('line', (line) => {
  const message = JSON.parse(line)
  if ('start' in message) runCall(message)
  else if ('stop' in message) controllers.get(message.stop)?.abort()
  else {
    replies.get(message.id)(message)
    replies.delete(message.id)
  }
})
