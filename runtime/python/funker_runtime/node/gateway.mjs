/** Sends requests to the gateway, with the function's token. */

import http from 'node:http'
import {createRequire} from 'node:module'
import {setTimeout as delay} from 'node:timers/promises'

import {permanentError} from './errors.mjs'

/** Delay between attempts to reach a built-in function. */
const RETRY_DELAY_MS = 500

/**
 * Calls a function. Resolves to the {status, headers, body} of its response, and rejects if none arrives.
 * Unlike `fetch`, this has no time limit of its own, and follows no redirect.
 */
export function post({callId, signal}, name, body, {headers, ...options}) {
  const {FUNKER_URL: url, FUNKER_TOKEN: token} = process.env
  if (!url) throw permanentError('Error', 'JavaScript reaches Funker through the gateway: `funker up --http 8080`')
  const {request} = url.startsWith('https:') ? createRequire(import.meta.url)('node:https') : http
  const own = {authorization: `Bearer ${token}`, 'x-parent-call-id': callId, accept: 'application/json'}
  return new Promise((resolve, reject) => {
    const onResponse = (response) => response.toArray().then(
      (chunks) => resolve({status: response.statusCode, headers: response.headers, body: Buffer.concat(chunks)}), reject)
    request(`${url}/function/${encodeURIComponent(name)}`, {method: 'POST', headers: {...own, ...headers}, signal, ...options}, onResponse)
      .on('error', reject).end(body)
  })
}

/** Sends a repeatable request to a built-in function until that responds, and resolves to the body. */
export async function askBuiltin(call, name, contentType, body) {
  for (;; await delay(RETRY_DELAY_MS, null, {signal: call.signal})) {
    const response = await post(call, name, body, {headers: {'content-type': contentType}}).catch(() => null)
    if (response?.status < 400) return response.body
    if (response?.status === 500 || response?.status < 429) {
      const {error: code, message} = JSON.parse(response.body)
      throw Object.assign(permanentError('Error', message), {code})
    }
  }
}
