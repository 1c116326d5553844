/**
 * A replica without libraries, for authors of runtimes. It answers each call with the call's own body.
 *
 *     FUNKER_FUNCTION=echo node replica.mjs
 *
 * The replica accepts one direct call (`isolation: container`). internals/runtimes.md describes
 * what is missing here: the router, a handler in its own process, time-outs, CANCEL and lost callers.
 */

import {randomBytes} from 'node:crypto'
import {createServer} from 'node:net'
import {hostname} from 'node:os'

const {env} = process
const listen = env.FUNKER_LISTEN ?? 'tcp://*:5570'
const maxBody = Number(env.FUNKER_MAX_BODY ?? 16 * 1024 * 1024)
const replica = env.FUNKER_REPLICA ?? hostname()
const session = randomBytes(16).toString('hex')
const parts = (env.FUNKER_FUNCTION ?? 'echo').split('_')
// `shop_add` can also be called as `add`.
const names = parts.map((_, first) => parts.slice(first).join('_'))
names.push(...(env.FUNKER_ALIASES ?? '').split(',').map((name) => name.trim()).filter(Boolean))

/** The accepted call with its answer, until the caller acknowledges the answer. */
let held = null
/** Whether to refuse further calls. */
let closed = false
/** Peers that received «idle», and still have to learn that this has changed. */
const hopeful = new Set()

function receive(peer, [kind, text, body]) {
  let header
  try {
    header = JSON.parse(text)
  } catch (error) {
    peer.send('ERROR', {code: 'protocol_error', message: `${kind}: ${error.message}`})
    return
  }
  const {id, number} = header
  if (String(kind) === 'PING') {
    const state = closed ? 'busy' : 'idle'
    if (!closed) hopeful.add(peer)
    peer.send('PONG', {number, function: names[0], names, replica, session, state, protocol: 1})
  } else if (String(kind) === 'CALL') {
    take(peer, header, body)
  } else if (String(kind) === 'ACK' && id === session) {
    hopeful.delete(peer)
    if (closed && held === null && hopeful.size === 0) process.exit(0)
  } else if (String(kind) === 'ACK' && id === held?.id) {
    held = null
    leave()
  }
}

/** The protocol defines the order of these checks: a repeated call always gets its answer. */
function take(peer, {id, function: name, session: meant, resend, deadline_ms: deadline, ...header}, body) {
  const refuse = (code, message) => peer.send('ERROR', {id, code, message, retry_safe: true})
  if (id === held?.id) {
    peer.send('RESULT', held.header, held.body)
  } else if (meant !== session) {
    peer.send('BUSY', {id, session})
  } else if (!names.includes(name)) {
    refuse('function_not_found', `this replica serves ${names[0]}, not ${name}`)
  } else if (closed || (resend && body === undefined)) {
    peer.send('BUSY', {id, session})
  } else if (deadline === 0) {
    refuse('deadline_exceeded', 'its deadline had passed on arrival')
  } else if (body?.length > maxBody) {
    refuse('payload_too_large', `the body has ${body.length} bytes, the limit is ${maxBody}`)
  } else {
    const answer = {id, replica, content_type: header.content_type, times: {run: 0}}
    held = {id, header: answer, body: body ?? Buffer.alloc(0)}
    peer.send('ACCEPT', {id, replica})
    peer.send('RESULT', answer, held.body)
    hopeful.delete(peer) // the caller knows
    close([id])
    setTimeout(leave, 40_000) // if no ACK arrives
  }
}

/** Refuse further calls, and tell every peer that might send one. */
function close(calls) {
  closed = true
  for (const peer of hopeful) peer.send('BYE', {replica, session, held: calls})
}

/** Exit, but first leave time to refuse a call that is already on its way. */
function leave() {
  if (hopeful.size === 0) process.exit(0)
  setTimeout(() => process.exit(0), 300)
}

for (const signal of ['SIGTERM', 'SIGINT']) {
  process.on(signal, () => {
    if (closed) return // already exiting, or waiting for an ACK
    close([])
    leave()
  })
}

/** Bytes of the greeting that both sides send first. */
const GREETING = 64

/** The parts of ZeroMQ's protocol that a ROUTER needs: https://rfc.zeromq.org/spec/23 */
class Peer {
  #socket

  constructor(socket) {
    this.#socket = socket
    socket.on('error', () => {}) // `close` follows
    socket.on('close', () => hopeful.delete(this))
    const greeting = Buffer.alloc(GREETING)
    greeting.set([0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0x7f, 3, 0, ...Buffer.from('NULL')])
    socket.write(greeting)
    this.#write(4, Buffer.from('\x05READY\x0bSocket-Type\0\0\0\x06ROUTER'))
    let chunks = []
    let size = 0
    let wanted = GREETING
    socket.on('data', (chunk) => {
      chunks.push(chunk)
      size += chunk.length
      while (size >= wanted) {
        const data = Buffer.concat(chunks, size)
        const used = this.#frame(data)
        chunks = [data.subarray(Math.max(0, used))]
        size = chunks[0].length
        wanted = used < 0 ? -used : 2
      }
    })
  }

  send(kind, header, ...bodies) {
    const frames = [Buffer.from(kind), Buffer.from(JSON.stringify(header)), ...bodies]
    frames.forEach((frame, index) => this.#write(index < frames.length - 1 ? 1 : 0, frame))
  }

  #isGreeted = false
  #frames = []

  /** Read a frame and return its length, or the needed length as a negative number. */
  #frame(data) {
    if (!this.#isGreeted) {
      this.#isGreeted = true
      return GREETING
    }
    const [flags, short] = data // 1: more frames follow, 2: a length of 8 bytes, 4: a command
    const start = flags & 2 ? 9 : 2
    if (data.length < start) return -start
    const end = start + (flags & 2 ? Number(data.readBigUInt64BE(1)) : short)
    if (data.length < end) return -end
    const frame = data.subarray(start, end)
    if (flags & 4) {
      const isPing = frame.subarray(0, 5).equals(Buffer.from('\x04PING'))
      if (isPing) this.#write(4, Buffer.concat([Buffer.from('\x04PONG'), frame.subarray(7)]))
    } else {
      this.#frames.push(frame)
      if (!(flags & 1)) receive(this, this.#frames.splice(0))
    }
    return end
  }

  #write(flags, frame) {
    const head = Buffer.alloc(frame.length > 255 ? 9 : 2, flags)
    if (frame.length > 255) {
      head[0] |= 2
      head.writeBigUInt64BE(BigInt(frame.length), 1)
    } else {
      head[1] = frame.length
    }
    this.#socket.write(head)
    this.#socket.write(frame)
  }
}

const [, path, host, port] = /^(?:ipc:\/\/(.+)|tcp:\/\/(.+):(\d+))$/.exec(listen)
createServer((socket) => new Peer(socket)).listen(
  path ? {path} : {port: Number(port), host: host === '*' ? undefined : host},
)
