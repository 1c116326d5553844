import assert from 'node:assert'
import test from 'node:test'

import {handle} from './handler.ts'

const request = {method: 'POST', path: '/', query: '', headers: {}, contentType: '', body: Buffer.alloc(0), callId: '', caller: ''}

test('it makes HTML of Markdown', async () => {
  assert.equal(await handle('# Hello', {request, patched: () => true}), '<h1>Hello</h1>\n')
})
