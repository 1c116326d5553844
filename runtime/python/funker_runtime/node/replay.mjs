/**
 * Decides which outcome a workflow's handler sees next, and which steps may begin. Pure.
 * workflow/replay.py has the same rules, and documents each field and method.
 */

import {DIGEST_MARK} from './effect_steps.mjs'
import {permanentError} from './errors.mjs'
import {FifoMap, SortedQueue} from './queues.mjs'

const GENERATED_NAME = /^sleep( after .*| \(\d+\))?$/s
const OMISSIONS = [
  ['diverged', 'ReplayDiverged', ''],
  ['unknown', 'ReplayUnverified', '. That is harmless only if it has lost a race'],
  ['compatible', 'ReplayCaveat', ". The job isn't waiting for it at present"],
]

const hasOutcome = (entry) => ['done', 'dead', 'cancelled'].includes(entry.state)
const hasEffect = (entry) => (entry.kind === 'wait' ? entry.sequence > 0 || entry.state === 'done' || entry.is_awaited : entry.kind === 'step')
const beginsAnew = (entry) => entry.may_rerun && entry.state !== 'done'
const isUnordered = (operation) => operation.isSkipped || operation.entry.begun_after === null
const byOutcomeOrder = ({entry: a}, {entry: b}) => (a.sequence || 2 ** 31) - (b.sequence || 2 ** 31) || a.ended_at - b.ended_at
const byName = (entries) => new FifoMap(entries.map((entry) => [entry.name, entry]))
const dueAt = (entry, now) => (entry.due_in === null ? Infinity : now + 1000 * entry.due_in)
const actionOf = ({name}) => name.slice(0, name.lastIndexOf(DIGEST_MARK))
const diverged = (message) => permanentError('ReplayDiverged', message)

/** The state of one run of a handler. An operation is {name, kind, fields, isUnnamed, starts}. Times are in ms. */
export class Replay {
  reached = new Map()
  open = new Map()
  timed = new Map()
  seen = []
  lastSignal = 0
  mismatch
  changedInput
  #jobId
  #entries = new Map()
  #startsByDigest = new Map()
  #earlySignals = new Set()
  #reusedEffects = new Set()
  #expected = new FifoMap()
  #missing = new Map()
  #blockers = new FifoMap()
  #finished = new Map()
  #orderedOutcomes = new SortedQueue(byOutcomeOrder)
  #unorderedOutcomes = new SortedQueue(byOutcomeOrder)
  #unbegun = new Map()
  #lastSequence = 0
  #passed = 0
  #lastDropped = 0

  constructor(jobId) {
    this.#jobId = jobId
  }

  load(entries, now) {
    for (const entry of entries) {
      if (entry.kind) this.#entries.set(entry.name, {...entry, dueAt: dueAt(entry, now)})
      else if (entry.state === 'done') this.#earlySignals.add(entry.name)
      if (entry.starts?.digest) this.#startsByDigest.set(entry.starts.digest, entry.name)
      this.#lastSequence = Math.max(this.#lastSequence, entry.sequence)
    }
    const ordered = [...this.#entries.values()].filter((entry) => entry.begun_after !== null)
    this.#expected = byName(ordered.filter((entry) => entry.sequence).sort((a, b) => a.sequence - b.sequence))
    this.#missing = byName(ordered.sort((a, b) => a.begun_after - b.begun_after || a.position - b.position))
    this.#blockers = new FifoMap(this.#missing)
    this.reached.forEach((operation) => this.#attach(operation))
  }

  reach(operation) {
    this.reached.set(operation.name, operation)
    if (this.#reusedEffects.has(operation.name)) this.mismatch ??= this.#changedEffects(operation)
    this.#attach(operation)
  }

  continueAfter(sequence) {
    this.#lastSequence = this.#passed = sequence
  }

  hasRecorded(name) {
    return this.#entries.has(name) && !beginsAnew(this.#entries.get(name))
  }

  #attach(operation) {
    const {name} = operation
    const entry = this.#entries.get(name)
    Object.assign(operation, {begunAfter: this.#lastSequence, passed: this.#passed, entry, dueAt: entry?.dueAt ?? Infinity})
    this.open.set(name, operation)
    if (operation.kind !== 'child') this.timed.set(name, operation)
    this.#unbegun.set(name, operation)
    this.#missing.delete(name)
    this.#blockers.delete(name)
    const difference = this.hasRecorded(name) && this.#compare(operation, entry)
    if (difference) this.mismatch ??= diverged(`${difference}. Deploy code that matches the job's steps. Then run \`funker jobs retry ${this.#jobId}\``)
    if (!entry || entry.may_rerun) return
    if (hasOutcome(entry) && !this.#expected.has(name)) this.#finish(operation)
    if (hasOutcome(entry) || (entry.kind !== 'step' && entry.begun_after !== null)) this.#unbegun.delete(name)
  }

  #compare({name, kind, starts}, {kind: recordedKind, starts: recorded, value}) {
    const child = this.#entries.get(`result of ${name}`)?.child
    const hasStarted = recorded || (child && child === value)
    if (kind !== recordedKind || (hasStarted && !starts)) {
      return `'${name}' is a ${starts ? 'child job' : kind} now, but the job has recorded a ${hasStarted ? 'child job' : recordedKind}`
    }
    if (!starts || !recorded) return ''
    if (starts.function !== recorded.function) return `the child '${name}' runs ${starts.function} now, but the job has started ${recorded.function}`
    if (starts.digest === recorded.digest) return ''
    const other = this.#startsByDigest.get(starts.digest)
    if (other) return `the child '${name}' has the input now that the job has given to '${other}'`
    this.changedInput ??= permanentError('ReplayUnverified',
      `the child '${name}' has another input now, and would get the result for the old one. If the input holds changing data, read that in a step`)
    return ''
  }

  update(entry, now) {
    const operation = this.open.get(entry.name)
    if (!operation || this.#expected.has(entry.name)) return undefined
    Object.assign(operation, {entry, dueAt: dueAt(entry, now)})
    if (hasOutcome(entry)) {
      this.#unbegun.delete(entry.name)
      this.#finish(operation)
    } else if (entry.kind === 'step' && entry.state === 'waiting') {
      this.#unbegun.set(entry.name, operation)
    }
    return operation
  }

  #finish(operation) {
    this.#finished.set(operation.name, operation)
    const outcomes = isUnordered(operation) ? this.#unorderedOutcomes : this.#orderedOutcomes
    outcomes.add({operation, entry: operation.entry})
  }

  get isLive() {
    return !this.#nextExpected() && this.#blockers.size === 0
  }

  get lastDeparture() {
    if (this.#blockers.size === 0) return this.#lastDropped
    return [...this.#blockers.values()].reduce((last, {position}) => Math.max(last, position), this.#lastDropped)
  }

  deliver() {
    const operation = !this.mismatch && this.#nextOutcome()
    if (!operation) return undefined
    this.#close(operation)
    if (!operation.entry.sequence) {
      this.#record(operation)
      if (operation.kind === 'wait' && operation.entry.state === 'done') this.lastSignal = operation.entry.sequence
    }
    if (operation.entry.begun_after !== null) this.#passed = Math.max(this.#passed, operation.entry.sequence)
    return operation
  }

  #nextOutcome() {
    const queues = this.isLive ? [this.#unorderedOutcomes, this.#orderedOutcomes] : [this.#unorderedOutcomes]
    const firsts = queues.map((queue) => queue.first(({operation}) => this.#finished.has(operation.name)))
    const [first] = firsts.filter(Boolean).sort(byOutcomeOrder)
    return first?.operation ?? (this.#blocker() ? undefined : this.open.get(this.#nextExpected()?.name))
  }

  #nextExpected() {
    const isNext = ({name, may_rerun: mayRerun}) => !mayRerun && !(this.#missing.has(name) && !this.#blockers.has(name))
    const first = this.#expected.first()
    if (!first || isNext(first)) return first
    for (const entry of this.#expected.values()) {
      if (isNext(entry)) return entry
    }
    return undefined
  }

  #blocker() {
    const first = this.#blockers.first()
    return first?.begun_after >= this.#nextExpected()?.sequence ? undefined : first
  }

  #close({name}) {
    for (const operations of [this.open, this.timed, this.#finished, this.#unbegun, this.#expected]) operations.delete(name)
  }

  #record(operation) {
    const sequence = operation.entry.sequence || (this.#lastSequence += 1)
    operation.entry = {...operation.entry, sequence}
    this.seen.push([operation.name, sequence, false])
  }

  readyToBegin(now) {
    if (this.mismatch) throw this.mismatch
    if (!this.isLive) return [...this.#unbegun.values()].filter((operation) => operation.isSkipped)
    for (const operation of this.#newOperations()) {
      if (!this.#reuseSleep(operation)) this.#checkNew(operation)
    }
    this.#checkAllReached()
    return [...this.#unbegun.values()].filter((each) => each.kind !== 'step' || !(now < each.dueAt && each.dueAt < Infinity))
  }

  begin({name, kind, begunAfter, starts, fields}) {
    this.#unbegun.delete(name)
    this.#expected.delete(name)
    return {name, kind, begun_after: begunAfter, starts, ...fields}
  }

  unblock() {
    const blocker = this.#blocker()
    const newOperations = this.#newOperations()
    if (this.#keepFailure(blocker) || newOperations.some((operation) => this.#reuseSleep(operation))) return
    if (blocker.effect && this.#reuseEffect(blocker)) return
    const skipped = newOperations.find(({name}) => this.#earlySignals.has(name))
    if (skipped) {
      skipped.isSkipped = true
      return
    }
    if (hasEffect(blocker)) {
      newOperations.forEach((operation) => this.#checkNew(operation))
      this.#checkRemoved(blocker)
    }
    this.#blockers.delete(blocker.name)
    this.#lastDropped = Math.max(this.#lastDropped, blocker.position)
  }

  #newOperations() {
    return [...this.#unbegun.values()].filter((operation) => !operation.entry)
  }

  #keepFailure(blocker) {
    const held = [...this.#expected.values()].findLast(
      (entry) => entry.may_rerun && this.open.get(entry.name)?.kind === entry.kind && entry.sequence <= blocker.begun_after)
    if (!held) return false
    this.#expected.set(held.name, {...held, may_rerun: false})
    this.#unbegun.delete(held.name)
    this.#record(this.open.get(held.name))
    return true
  }

  #reuseSleep(operation) {
    const entry = operation.isUnnamed && (this.#unorderedSleep() ?? this.#missingSleep(operation))
    if (!entry) return false
    this.#close(operation)
    operation.name = entry.name
    this.reach(operation)
    return true
  }

  /** Up to release 0.2.0-3, unnamed sleeps were only numbered once steps had overlapped. */
  #unorderedSleep() {
    const isCounted = ({name, kind}) => kind === 'sleep' && /^sleep( \(\d+\))?$/.test(name)
    return [...this.#entries.values()].find((entry) => !entry.position && isCounted(entry) && !this.reached.has(entry.name))
  }

  #missingSleep({passed}) {
    for (const entry of this.#missing.values()) {
      const isPassed = entry.sequence > 0 && entry.sequence <= passed
      if (entry.kind === 'sleep' && GENERATED_NAME.test(entry.name) && !isPassed) return entry
      if (hasEffect(entry) && entry.begun_after >= passed) break
    }
    return undefined
  }

  #reuseEffect(missing) {
    const similar = [...this.open.values()].filter((each) => each.fields.effect && actionOf(each) === actionOf(missing))
    if (!similar.length) return false
    const [operation, ...others] = similar.filter(({entry}) => !entry)
    if (!operation || others.length) throw this.#changedEffects(similar[0])
    this.#close(operation)
    operation.name = missing.name
    this.#attach(operation)
    this.#reusedEffects.add(missing.name)
    this.changedInput ??= permanentError('ReplayUnverified', `\`${actionOf(missing)}\` at ${operation.fields.effect} has another input now, ` +
      'and would get the result for the old one. If the input holds changing data, read that in a step')
    return true
  }

  #changedEffects(operation) {
    return diverged(
      `\`${actionOf(operation)}\` at ${operation.fields.effect} doesn't have the inputs that the job has recorded, or not in their order. Read the ` +
      `time, random numbers and other changing data in steps, or deploy the earlier code. Then run \`funker jobs retry ${this.#jobId}\``)
  }

  #checkNew({name, kind, passed}) {
    if (this.#earlySignals.has(name)) return
    for (const entry of this.#missing.values()) {
      const mayRepeat = hasEffect(entry) || (entry.kind === 'sleep' && kind === 'sleep')
      if (mayRepeat && entry.begun_after >= passed) {
        throw diverged(
          `the step '${name}' is new, but the job has already done '${entry.name}', which now comes later or has ` +
          'another name. Deploy code that begins with the same steps, or skip the new one with ' +
          `\`funker jobs record ${this.#jobId} '${name}'\`. Then run \`funker jobs retry ${this.#jobId}\``)
      }
    }
  }

  #checkAllReached() {
    for (const [verdict, type, remark] of OMISSIONS) {
      const entry = [...this.#missing.values()].find((each) => each.if_omitted === verdict)
      if (!entry) continue
      throw permanentError(type,
        `the job has begun the ${entry.kind} '${entry.name}', but the handler no longer reaches it, and would ignore its outcome${remark}`)
    }
  }

  #checkRemoved(missing) {
    if ([...this.open.values()].some(({entry}) => (entry?.begun_after ?? Infinity) >= missing.begun_after)) return
    throw diverged(
      `the job has already done '${missing.name}', but this replay took another path. Read the time, random numbers ` +
      `and other changing data in steps, or deploy the earlier code. Then run \`funker jobs retry ${this.#jobId}\``)
  }
}
