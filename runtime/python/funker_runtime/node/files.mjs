/**
 * Stores and reads files, as client/file_transfer.py does. A file is its reference, which is plain JSON:
 * {$file, name, content_type, size}. So it can stand in any argument, result, step or event.
 */

import {createHash, randomBytes} from 'node:crypto'
import {createReadStream, createWriteStream} from 'node:fs'
import {rename, rm, stat} from 'node:fs/promises'
import path from 'node:path'
import {Readable} from 'node:stream'
import {buffer} from 'node:stream/consumers'
import {pipeline} from 'node:stream/promises'

import {permanentError} from './errors.mjs'
import {askBuiltin} from './gateway.mjs'

/** protocol/file_references.py and client/file_transfer.py explain these. */
const FIELDS_BYTES = 4096
const CHUNK_BYTES = Math.min(1024 * 1024, Math.max((Number(process.env.FUNKER_MAX_BODY) || Infinity) - FIELDS_BYTES, 1))
const ABORT_TIMEOUT_MS = 5000

const randomId = () => randomBytes(16).toString('hex')

function send(call, fields, bytes) {
  if (bytes === undefined) return askBuiltin(call, 'funker.files', 'application/json', JSON.stringify(fields))
  const message = Buffer.concat([Buffer.from(`${JSON.stringify(fields)}\n`), bytes])
  return askBuiltin(call, 'funker.files', 'application/vnd.funker.attached', message)
}

/** Returns a source's {pieces} of bytes, its {size} or 0 if that is unknown, and any {name} and {type}. */
async function describe(source) {
  if (typeof source === 'string') {
    const {size} = await stat(source)
    return {pieces: createReadStream(source), size, name: path.basename(source)}
  }
  if (source instanceof Uint8Array) return {pieces: [source], size: source.length, name: source.name, type: source.contentType}
  if (source instanceof Blob) return {pieces: source.stream(), size: source.size, name: source.name, type: source.type}
  if (source?.[Symbol.asyncIterator]) return {pieces: source, size: 0}
  throw permanentError('TypeError', 'a file is made from a path, a Buffer, a Blob or a stream')
}

/** Yields chunks of `CHUNK_BYTES`, and then a shorter one, which may be empty. */
async function* chunksOf(pieces) {
  let chunk = Buffer.allocUnsafe(CHUNK_BYTES)
  let length = 0
  for await (const piece of pieces) {
    if (typeof piece !== 'string' && !(piece instanceof Uint8Array)) throw permanentError('TypeError', "a file's stream must have bytes or text")
    let rest = typeof piece === 'string' ? Buffer.from(piece) : piece
    while (rest.length) {
      const part = rest.subarray(0, CHUNK_BYTES - length)
      chunk.set(part, length)
      length += part.length
      rest = rest.subarray(part.length)
      if (length < CHUNK_BYTES) break
      yield chunk
      chunk = Buffer.allocUnsafe(CHUNK_BYTES)
      length = 0
    }
  }
  yield chunk.subarray(0, length)
}

export async function create(call, source, {name, contentType} = {}) {
  const {pieces, size, ...own} = await describe(source)
  const facts = {name: path.basename(name ?? own.name ?? ''), content_type: contentType || own.type || undefined}
  const upload = randomId()
  const hash = createHash('sha256')
  let start = 0
  try {
    for await (const chunk of chunksOf(pieces)) {
      hash.update(chunk)
      if (chunk.length < CHUNK_BYTES) return JSON.parse(await send(call, {do: 'finish', upload, start, size, digest: hash.digest('hex'), ...facts}, chunk))
      await send(call, {do: 'write', upload, start, size}, chunk)
      start += chunk.length
    }
  } catch (error) {
    if (start) await send({...call, signal: AbortSignal.timeout(ABORT_TIMEOUT_MS)}, {do: 'abort', upload}).catch(() => {})
    throw error
  }
}

/** A form's upload is a `Buffer`, and counts as a file, too. */
export function open(call, file) {
  if (file instanceof Uint8Array) return Readable.from([file], {objectMode: false})
  if (typeof file?.$file !== 'string' || !Number.isInteger(file.size)) throw permanentError('TypeError', 'expected a file')
  async function* chunks() {
    for (let start = 0; start < file.size;) {
      const chunk = await send(call, {do: 'read', file: file.$file, start})
      if (!chunk.length) throw permanentError('Error', `the file is shorter than the ${file.size} bytes of its reference`)
      start += chunk.length
      yield chunk
    }
  }
  return Readable.from(chunks(), {objectMode: false})
}

export const read = (call, file) => buffer(open(call, file))

/** The target appears only once it is complete. */
export async function save(call, file, target) {
  const partial = path.join(path.dirname(target), `.funker-${randomId()}`)
  try {
    await pipeline(open(call, file), createWriteStream(partial))
    await rename(partial, target)
  } finally {
    await rm(partial, {force: true})
  }
}
