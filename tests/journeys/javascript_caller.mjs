/** The handler of test_javascript_calls.py. */

import {createReadStream} from 'node:fs'
import {tmpdir} from 'node:os'

const described = async (error) => [error.name, error.status, error.response.headers.get('x-reason'), await error.response.json()]

export async function handle({do: task, ledger, way, ...input}, {call, submit, publish, step, sleep, waitFor, files, request}) {
  const note = (text, more) => call('callee', {ledger, text, ...more})
  const ways = {
    call: () => call('callee', input),
    submit: async () => (await submit('callee', input)).result(),
    step: () => step('step', () => call('callee', {...input, ledger, text: 'step'}), {retries: 1, backoff: 0.01}),
  }
  const effects = async (when) => [
    await note(`call ${when}`, {at: Math.random()}),
    await Promise.all([1, 2, 3].map(() => note(`map ${when}`))),
    await (await submit('callee', {ledger, text: `submit ${when}`})).result(),
    await publish('orders.noted', {ledger, text: `publish ${when}`}),
  ]
  if (task === 'way') {
    const outcome = await ways[way]().then((value) => [Buffer.isBuffer(value) ? [...value] : value], described)
    if (request.job) await sleep(0.01)
    return outcome
  }
  if (task === 'effects') {
    const before = await effects('before')
    const first = await step('keep', () => before)
    await sleep(0.3)
    const after = await effects('after')
    const second = await step('keep again', () => after)
    await sleep(0.3)
    return JSON.stringify([before, after]) === JSON.stringify([first, second])
  }
  if (task === 'race') {
    const winner = await Promise.race([note('slow', {wait: 2}).then(() => 'call'), sleep(0.1).then(() => 'sleep')])
    await sleep(3)
    return winner
  }
  if (task === 'files') {
    const path = `${tmpdir()}/${request.callId}`
    await files.save(input.file, path)
    const sources = [path, await files.read(input.file), createReadStream(path), await files.open(input.file), Buffer.alloc(0)]
    const copies = await Promise.all(sources.map((source) => files.create(source, {name: 'copy.bin'})))
    const reversed = await step('reverse', () => call('callee', {file: copies[0]}))
    return {copies, reversed}
  }
  if (task === 'unsendable') return call('callee', {value: new Map()})
  if (task === 'crash') return note('crash').catch((error) => error.mayHaveRun)
  if (process.env.ADDED) await note('added')
  await note('reserve')
  if (task !== 'plain') await step('begin', () => 1)
  if (task === 'wait') return waitFor('approved', {within: '1d'})
  await note('pay')
  return 'paid'
}
