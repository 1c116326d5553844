/** Sends requests to the job service, through the gateway. */

import {spawnSync} from 'node:child_process'
import {fileURLToPath} from 'node:url'

import {permanentError} from './errors.mjs'
import {askBuiltin} from './gateway.mjs'
import {parse} from './values.mjs'

const FILE = fileURLToPath(import.meta.url)

/** Reads signals and the results of children like arguments. A step's numbers are JavaScript's own. */
function parseReply(text) {
  const reply = JSON.parse(text)
  const exact = reply.steps && parse(text).steps
  return exact ? {...reply, steps: reply.steps.map((entry, index) => (entry.kind === 'step' ? entry : exact[index]))} : reply
}

/** Sends a request to `funker.jobs`, and retries it until the job service responds. */
export async function sendRequest(call, fields) {
  const body = JSON.stringify({...(!/^(submit|publish)/.test(fields.do) && {id: call.jobId}), ...fields})
  return parseReply(String(await askBuiltin(call, 'funker.jobs', 'application/json', body)))
}

/** Like `sendRequest`, for synchronous code. Blocks the event loop while a child process runs this file. */
export function sendBlocking({callId, jobId, startedAt, timeoutMs}, fields) {
  const timeout = Math.max(Math.ceil(startedAt + timeoutMs - Date.now()), 1)
  const options = {encoding: 'utf8', maxBuffer: Infinity, timeout, env: {...process.env, NODE_OPTIONS: ''}}
  const {stdout, stderr, status, error} = spawnSync(process.execPath, [FILE, JSON.stringify([{callId, jobId}, fields])], options)
  if (status !== 0) throw permanentError('Error', `the job's journal can't be read: ${error?.message ?? stderr.trim()}`)
  return JSON.parse(stdout)
}

if (process.argv[1] === FILE) {
  sendRequest(...JSON.parse(process.argv[2]))
    .then((reply) => process.stdout.write(JSON.stringify(reply)), ({message}) => {
      console.error(message)
      process.exitCode = 1
    })
}
