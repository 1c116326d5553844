/** Keeps concurrent calls apart: their output, and the signals to stop them. */

import {AsyncLocalStorage} from 'node:async_hooks'

/** Returns {run(id, call), stop(id)}. Output of `call(signal)` goes over the channel, with the id. */
export function share(channel) {
  const current = new AsyncLocalStorage()
  const running = new Map()
  /** Output not yet sent: `process.exit()` waits for stdout, but not for the channel. */
  const unsent = new Set()
  process.on('exit', () => unsent.forEach(([write, text]) => write(text)))
  for (const [stream, number] of [[process.stdout, 1], [process.stderr, 2]]) {
    const write = stream.write.bind(stream)
    stream.write = (chunk, encoding, done) => {
      const id = current.getStore()
      if (!running.has(id)) return write(chunk, encoding, done)
      const text = Buffer.from(chunk, typeof encoding === 'string' ? encoding : 'utf8')
      const printed = [write, text]
      if (!channel.send({printed: number, id}, text, () => unsent.delete(printed))) unsent.add(printed)
      const then = typeof encoding === 'function' ? encoding : done
      if (then) process.nextTick(then)
      return true
    }
  }
  return {
    async run(id, call) {
      const controller = new AbortController()
      running.set(id, controller)
      await current.run(id, () => call(controller.signal))
      running.delete(id)
    },
    stop(id) {
      running.get(id)?.abort()
      running.delete(id)
      channel.send({stopped: true, id})
    },
  }
}
