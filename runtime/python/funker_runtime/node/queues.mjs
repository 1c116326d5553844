/** The containers that keep the cost of a replay linear. */

/** A Map whose first entries are deleted one by one. A new iterator would visit each deleted entry. */
export class FifoMap extends Map {
  #iterator
  #firstKey

  /** Returns the first value. No entry may be added after the first call. */
  first() {
    this.#iterator ??= this.keys()
    while (this.size && !this.has(this.#firstKey)) this.#firstKey = this.#iterator.next().value
    return this.get(this.#firstKey)
  }
}

/** Items in the order of `compare`, and then of their arrival. Sorts only after an item arrived out of order. */
export class SortedQueue {
  #compare
  #items = []
  #start = 0
  #isSorted = true

  constructor(compare) {
    this.#compare = compare
  }

  add(item) {
    if (this.#start < this.#items.length && this.#compare(item, this.#items.at(-1)) < 0) this.#isSorted = false
    this.#items.push(item)
  }

  /** Drops items until one is valid, and returns that. */
  first(isValid) {
    if (!this.#isSorted) {
      this.#items = this.#items.slice(this.#start).sort(this.#compare)
      this.#start = 0
      this.#isSorted = true
    }
    while (this.#start < this.#items.length && !isValid(this.#items[this.#start])) this.#start += 1
    return this.#items[this.#start]
  }
}
