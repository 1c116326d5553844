/** Decides the answers of `patched`. Pure. workflow/patches.py has the same rules, and explains them. */

import {permanentError} from './errors.mjs'

export class Patches {
  #answers
  #unrecorded = []

  /** `recorded` is undefined if the job service can't store patches. */
  constructor(recorded) {
    this.#answers = recorded && new Map(Object.entries(recorded))
  }

  answer(name, isLive) {
    if (!this.#answers) {
      throw permanentError('Error', '`patched` needs a later release of the controller. Upgrade it with `funker up`. Then run `funker jobs retry`')
    }
    if (!this.#answers.has(name)) {
      this.#answers.set(name, isLive)
      this.#unrecorded.push([name, isLive])
    }
    return this.#answers.get(name)
  }

  /** Returns the answers that the next request must record, or undefined if there are none. */
  takeUnrecorded() {
    return this.#unrecorded.length ? Object.fromEntries(this.#unrecorded.splice(0)) : undefined
  }
}
