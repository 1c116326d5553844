import {total} from 'money'

export async function handle(given, {request}) {
  if (request.contentType === 'application/octet-stream') return given
  if (request.contentType === 'text/csv') return `${request.body.length} bytes of CSV`
  const {do: act, x} = given
  if (act === 'add') return {sum: x + 1}
  if (act === 'call') {
    const headers = {Authorization: `Bearer ${process.env.FUNKER_TOKEN}`}
    const response = await fetch(`${process.env.FUNKER_URL}/function/double?x=${x}`, {headers})
    return await response.json()
  }
  if (act === 'library') return total(x)
  if (act === 'fail') throw new RangeError('no such price')
  if (act === 'sleep') await new Promise((done) => setTimeout(done, 60_000))
  if (act === 'crash') process.abort()
  console.error('a word to the log')
}
