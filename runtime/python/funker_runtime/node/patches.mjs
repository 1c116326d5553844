/** Decides the answers of `patched`. Pure. workflow/patches.py has the same rules, and explains them. */

import {permanentError} from './errors.mjs'

export class Patches {
  #answers
  #required
  #asked = new Set()
  #unrecorded = []

  /** `recorded` is undefined if the job service can't store patches. */
  constructor(recorded, required = {}) {
    this.#required = Object.entries(required)
    this.#answers = recorded && new Map(Object.entries(recorded))
  }

  answer(name, isLive) {
    if (!this.#answers) {
      throw permanentError('Error', '`patched` needs a later release of the controller. Upgrade it with `funker up`. Then run `funker jobs retry`')
    }
    if (!this.#asked.has(name) && this.#answers.get(name) !== false) {
      this.#answers.set(name, this.#answers.get(name) ?? isLive)
      this.#unrecorded.push([name, this.#answers.get(name)])
    }
    this.#asked.add(name)
    return this.#answers.get(name)
  }

  unaskedError() {
    return this.#required.find(([name]) => !this.#asked.has(name))?.[1]
  }

  /** Returns the answers that the next request must record, or undefined if there are none. */
  takeUnrecorded() {
    return this.#unrecorded.length ? Object.fromEntries(this.#unrecorded.splice(0)) : undefined
  }
}
