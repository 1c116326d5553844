/** Converts effects to the steps that record them, as workflow/effect_steps.py and client/early_effects.py do. */

import {createHash} from 'node:crypto'

import {handlerLine, permanentError} from './errors.mjs'

export const DIGEST_MARK = ' #'
/** Journals depend on these two lengths. */
const DIGEST_LENGTH = 12
const MAX_ACTION_LENGTH = 200
/** Limit on the remembered outcomes, and what each counts in addition to its body. */
const MAX_BYTES = 8 * 1024 * 1024
const OVERHEAD_BYTES = 256

export const digestOf = (text, length) => createHash('sha256').update(text).digest('hex').slice(0, length)

export function operationOf({action, input, isRepeatable}) {
  const name = action.replace(/\p{C}/gu, '').slice(0, MAX_ACTION_LENGTH) + DIGEST_MARK + digestOf(input, DIGEST_LENGTH)
  // The handler gets each failure, as it does in any other job.
  const options = {retries: 0, ...(isRepeatable && {idempotent: true})}
  return {name, kind: 'step', isUnnamed: true, fields: {options, effect: handlerLine().slice(-MAX_ACTION_LENGTH) || 'the handler'}}
}

/** Returns an outcome as the job service takes it. */
export function stored({value, failure}) {
  if (failure) return {failure}
  const [type, body] = Buffer.isBuffer(value) ? ['application/octet-stream', value] : ['application/json', Buffer.from(JSON.stringify(value))]
  return {content_type: type, body: body.toString('base64')}
}

/** The effects of a job that isn't a workflow yet. Its first operation copies them into the journal. */
export class EarlyEffects {
  /** In the order in which they began. One that has ended has a `sequence`, and its stored `outcome`. */
  items = []
  ended = 0
  /** Why the job can't become a workflow. */
  problem
  #size = 0

  /** Sends an effect, and resolves to its outcome. If it is `adopted` meanwhile, the journal decides when. */
  async send(operation, send) {
    // It is sent without a key.
    const item = {operation: {...operation, fields: {...operation.fields, options: {retries: 0}}}, begunAfter: this.ended, sent: send('')}
    if (!this.problem) this.items.push(item)
    const outcome = await item.sent
    if (item.adopted) return item.adopted
    Object.assign(item, {sequence: this.ended += 1, outcome: stored(outcome), sent: undefined})
    this.#size += OVERHEAD_BYTES + (outcome.failure?.response?.length ?? 0.75 * (item.outcome.body?.length ?? 0))
    if (this.#size > MAX_BYTES) {
      this.items = []
      this.problem ??= permanentError('Error', `${operation.fields.effect}: a workflow can't record the job's calls, because ` +
        `their results exceed ${MAX_BYTES >> 20} MiB. Make them in a step, and return only what the workflow needs`)
    }
    return outcome
  }
}
