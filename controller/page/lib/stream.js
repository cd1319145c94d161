// The cluster's event stream. It only tells the page to ask again, so a missed event delays a picture until the next
// poll and never falsifies it.

import { address } from './api.js'

const RETRY_MS = 3000
/** A user without Describe on the cluster is always refused, so retries slow down to this. */
const LONGEST_RETRY_MS = 5 * 60_000

export class Stream {
  /** @type {EventSource?} */
  #source = null
  #retryAt = 0
  #retryMs = RETRY_MS

  /** @param {() => void} changed Called for each event, and when the stream opens or breaks. */
  constructor(changed) {
    this.changed = changed
  }

  /** Opens the stream unless it is open or was just refused. */
  keepOpen() {
    if (this.#source || Date.now() < this.#retryAt) return
    const source = (this.#source = new EventSource(address('/events')))
    source.onmessage = this.changed
    source.onopen = () => (this.#retryMs = RETRY_MS)
    source.onerror = () => {
      // The browser reconnects by itself after a broken connection, but not after a refusal.
      if (source.readyState !== EventSource.CLOSED) return this.changed()
      this.close()
      this.#retryAt = Date.now() + this.#retryMs
      this.#retryMs = Math.min(2 * this.#retryMs, LONGEST_RETRY_MS)
    }
  }

  close() {
    this.#source?.close()
    this.#source = null
    this.#retryAt = 0
  }
}
