/** Calls a handler that was written for AWS Lambda. handlers/javascript_lambda.py makes its events. */

/** Matches the source of a handler that completes through its context, or forwards all its arguments. */
const COMPLETES_LATER = /\.(succeed|fail|done)\(|^[^(]*\(\s*\.\.\.|\.apply\(\w+, arguments\)/

/** Returns an ordinary handler that calls `lambda(event, context, callback)`. */
export function adapt(lambda) {
  const usesCallback = lambda.length > 2 || COMPLETES_LATER.test(Function.prototype.toString.call(lambda))
  return async (body, {request}) => {
    const {context, payload, timeoutMs} = request.lambda
    const event = JSON.parse(body)
    if (payload === '1.0') [event.headers, event.multiValueHeaders].forEach(ignoreCase)
    const result = await new Promise((resolve, reject) => {
      const callback = (error, value) => (error === null || error === undefined ? resolve(value) : reject(error))
      const deadline = performance.now() + timeoutMs
      const returned = lambda(event, {
        ...context,
        callbackWaitsForEmptyEventLoop: true,
        getRemainingTimeInMillis: () => Math.max(0, Math.floor(deadline - performance.now())),
        done: callback,
        succeed: resolve,
        fail: reject,
      }, callback)
      if (typeof returned?.then === 'function') returned.then(resolve, reject)
      // A handler with a callback may return anything, such as a timer.
      else if (!usesCallback || (lambda.length < 3 && returned !== undefined)) resolve(returned)
    })
    return payload === null ? result : Buffer.from(JSON.stringify(result) ?? 'null')
  }
}

/** Lets `headers.Authorization` find `authorization`, like `_HeaderDict` in proxy_event.py. */
function ignoreCase(headers) {
  const lowerCase = (name) => (typeof name === 'string' && Object.hasOwn(headers, name.toLowerCase()) ? name.toLowerCase() : undefined)
  // Only the prototype is a proxy, because `structuredClone` refuses proxies.
  Object.setPrototypeOf(headers, new Proxy({}, {
    get: (base, name) => (lowerCase(name) === undefined ? base[name] : headers[lowerCase(name)]),
    has: (base, name) => lowerCase(name) !== undefined || name in base,
  }))
}
