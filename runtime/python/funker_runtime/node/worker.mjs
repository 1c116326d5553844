/**
 * The process for a JavaScript handler: loads the handler, runs one call, and ends with the worker.
 * Or, with `isolation: none`, the process stays and runs many calls at once.
 *
 * Its argument is the descriptor of the socket to the worker. javascript_handler.py and
 * concurrent_javascript.py describe the messages.
 */

import {connect} from './channel.mjs'
import {describe} from './errors.mjs'
import {invoke, load} from './handler.mjs'

const channel = connect(Number(process.argv[2]), onMessage, end)
let handler
/** Runs concurrent calls; undefined: the process has a single call. */
let share
/** By call, the function to continue the answer after the last part has arrived. */
const waiting = new Map()

function onMessage({load: name, shared, call, id, stop, more}, body) {
  if (name !== undefined) return prepare(name, shared)
  if (more !== undefined || stop !== undefined) {
    waiting.get(id ?? stop)?.(more ?? false)
    waiting.delete(id ?? stop)
    if (more !== undefined) return
  }
  if (stop !== undefined) return share.stop(stop)
  if (share === undefined) return run(call, body)
  return share.run(id, (signal) => run(call, body, {id, signal}))
}

async function prepare(name, shared) {
  try {
    if (shared) share = (await import('./call_context.mjs')).share(channel)
    handler = await load(name)
    channel.send({loaded: true})
  } catch (error) {
    channel.send({failed: describe(error)})
  }
}

async function run({directory, given, request, timeoutMs}, body, {id, signal} = {}) {
  try {
    process.chdir(directory)
    const answer = await invoke(handler, given, {...request, body}, signal, timeoutMs)
    if (answer.parts === undefined) channel.send({answer: answer.head, id}, answer.body)
    else await stream(answer, id, signal)
  } catch (error) {
    channel.send({error: describe(error), id})
  }
}

/** Streams an answer: each part waits until the last one has arrived. */
async function stream({head, parts, none}, id, signal) {
  let begun = false
  for await (const body of parts) {
    if (signal?.aborted) return
    begun = true
    const taken = new Promise((resolve) => waiting.set(id, resolve))
    channel.send({part: head, id}, body)
    if (!(await taken)) break
  }
  if (signal?.aborted) return
  if (begun) channel.send({ended: true, id})
  else channel.send({answer: none.head, id}, none.body)
}

/** Ends this process after writing all output. */
function end() {
  // With `isolation: none` a handler may listen for the end, as in any process of Node.js, and finish
  // a promise. The process then ends with nothing left to do, or soon by force.
  const event = share && ['SIGTERM', 'beforeExit'].find((name) => process.listenerCount(name) > 0)
  if (event) process.emit(event, event === 'SIGTERM' ? event : 0)
  else process.stdout.write('', () => process.stderr.write('', () => process.exit(0)))
}
