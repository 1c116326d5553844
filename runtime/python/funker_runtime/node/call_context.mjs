/** Separates concurrent calls: attributes their output, and gives each its own abort signal. */

import {AsyncLocalStorage} from 'node:async_hooks'

/** Returns {run(id, call), stop(id)}. The output of `call(signal)` is sent over the channel with its id. */
export function concurrentCalls(channel) {
  const current = new AsyncLocalStorage()
  const running = new Map()
  /** Output that hasn't been flushed. `process.exit()` flushes stdout, but not the channel. */
  const unsent = new Set()
  process.on('exit', () => unsent.forEach(([write, text]) => write(text)))
  for (const [stream, fd] of [[process.stdout, 1], [process.stderr, 2]]) {
    const write = stream.write.bind(stream)
    stream.write = (chunk, encoding, done) => {
      const id = current.getStore()
      if (!running.has(id)) return write(chunk, encoding, done)
      const text = Buffer.from(chunk, typeof encoding === 'string' ? encoding : 'utf8')
      const printed = [write, text]
      if (!channel.send({printed: fd, id}, text, () => unsent.delete(printed))) unsent.add(printed)
      const callback = typeof encoding === 'function' ? encoding : done
      if (callback) process.nextTick(callback)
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
