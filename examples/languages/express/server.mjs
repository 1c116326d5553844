/** A web app. `node server.mjs` starts it here, too. */
import express from 'express'

const app = express()

app.get('/', (request, response) => {
  response.send(`Hello, ${request.query.name ?? 'World'}!`)
})

export const server = app.listen(process.env.PORT ?? 3000, '127.0.0.1')
