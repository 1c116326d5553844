import assert from 'node:assert'
import {once} from 'node:events'
import test from 'node:test'

process.env.PORT = 0 // any free port

test('it greets by name', async (t) => {
  const {server} = await import('./server.mjs')
  t.after(() => server.close())
  if (!server.listening) await once(server, 'listening')
  const answer = await fetch(`http://127.0.0.1:${server.address().port}/?name=Ada`)
  assert.equal(await answer.text(), 'Hello, Ada!')
})
