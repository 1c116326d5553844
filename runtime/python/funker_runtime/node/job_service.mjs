/** Sends requests to the job service, through the gateway. */

import {spawnSync} from 'node:child_process'
import {setTimeout as delay} from 'node:timers/promises'
import {fileURLToPath} from 'node:url'

import {permanentError} from './errors.mjs'
import {parse} from './values.mjs'

const FILE = fileURLToPath(import.meta.url)
/** Delay between attempts to reach the job service. */
const RETRY_DELAY_MS = 500

/** Reads signals and the results of children like arguments. A step's numbers are JavaScript's own. */
function parseReply(text) {
  const reply = JSON.parse(text)
  const exact = reply.steps && parse(text).steps
  return exact ? {...reply, steps: reply.steps.map((entry, index) => (entry.kind === 'step' ? entry : exact[index]))} : reply
}

/** Sends a request to `funker.jobs`, and retries it until the job service responds. */
export async function sendRequest({callId, jobId, signal}, fields) {
  const {FUNKER_URL: url, FUNKER_TOKEN: token} = process.env
  if (!url) throw permanentError('Error', 'steps in JavaScript need the gateway: `funker up --http 8080`')
  const headers = {authorization: `Bearer ${token}`, 'content-type': 'application/json', 'x-parent-call-id': callId}
  const request = {method: 'POST', headers, body: JSON.stringify({...(!fields.do.startsWith('submit') && {id: jobId}), ...fields})}
  for (;; await delay(RETRY_DELAY_MS, null, {signal})) {
    const response = await fetch(`${url}/function/funker.jobs`, request).catch(() => null)
    const reply = await response?.text().then(parseReply).catch(() => null)
    if (reply && response.ok) return reply
    if (reply && (response.status === 500 || response.status < 429)) throw permanentError('Error', reply.message)
  }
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
