/** Tells the job service how a suspended handler waits for its children, as in workflow/child_waits.py. */

/** By the name of a combinator, the kind of group that it waits for. */
const GROUP_KINDS = {all: 'all_or_failure', allSettled: 'all'}

/** The group of the combinator that is subscribing to its promises right now. */
let currentGroup
let isTracking = false

/** Wraps the combinators, because a promise can't tell who subscribes to it. They work as before. */
export function trackCombinators() {
  if (isTracking) return
  isTracking = true
  for (const [name, kind] of Object.entries(GROUP_KINDS)) {
    Reflect.set(Promise, name, new Proxy(Promise[name], {
      apply(combinator, self, parameters) {
        const outerGroup = currentGroup
        // Other iterables run the handler's code, which may subscribe on its own.
        currentGroup = Array.isArray(parameters[0]) ? {kind} : undefined
        try {
          return Reflect.apply(combinator, self, parameters)
        } finally {
          currentGroup = outerGroup
        }
      },
    }))
  }
}

/**
 * Records in `operation.groups` who waits for a child's result: a combinator's group, or undefined.
 * Each `await` and `then` reads the promise's `constructor`.
 */
export function trackWaits(promise, operation) {
  operation.groups ??= new Set()
  return Object.defineProperty(promise, 'constructor', {
    get() {
      operation.groups.add(currentGroup)
      return Promise
    },
  })
}

/** Returns the body of a pause, for the open operations of an idle handler. */
export function pauseBody(operations) {
  const numbers = new Map()
  const groups = operations.map(({kind, groups: waits}) => {
    if (kind !== 'child') return ''
    if (!waits) return 'none'
    const [group] = waits
    if (!group || waits.size > 1) return '' // a child with several waits may end any of them
    if (!numbers.has(group)) numbers.set(group, numbers.size)
    return `${group.kind}:${numbers.get(group)}`
  })
  const names = operations.map(({name}) => name).join('\n')
  // If nothing is awaited, the handler waits for something unknown, and any child resumes it.
  if (groups.every((group) => !group) || groups.every((group) => group === 'none')) return names
  return `${names}\n\t${JSON.stringify({version: 1, groups})}`
}
