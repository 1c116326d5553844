/** Sends a request to `funker.jobs` from synchronous code, through a child process that runs this file. */

import {spawnSync} from 'node:child_process'
import {fileURLToPath} from 'node:url'

import {permanentError} from './errors.mjs'

const FILE = fileURLToPath(import.meta.url)

/** Like `sendRequest` in run.mjs, but blocks the event loop, at least for the start of a process. */
export function sendBlocking({callId, jobId, startedAt, timeoutMs}, fields) {
  const timeout = Math.max(Math.ceil(startedAt + timeoutMs - Date.now()), 1)
  const options = {encoding: 'utf8', maxBuffer: Infinity, timeout, env: {...process.env, NODE_OPTIONS: ''}}
  const {stdout, stderr, status, error} = spawnSync(process.execPath, [FILE, JSON.stringify([{callId, jobId}, fields])], options)
  if (status !== 0) throw permanentError('Error', `the job's journal can't be read: ${error?.message ?? stderr.trim()}`)
  return JSON.parse(stdout)
}

if (process.argv[1] === FILE) {
  import('./run.mjs')
    .then(({sendRequest}) => sendRequest(...JSON.parse(process.argv[2])))
    .then((reply) => process.stdout.write(JSON.stringify(reply)), ({message}) => {
      console.error(message)
      process.exitCode = 1
    })
}
