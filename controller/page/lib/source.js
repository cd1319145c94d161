// Keeps the answer to one request up to date.
//
// Invariant: an outage keeps the last answer together with its age. A refusal discards it.

import { Problem } from './api.js'

const RETRY_MS = 2000
/** Each forbidden request is written to the audit log, which an open page must not flood. */
const FORBIDDEN_RETRY_MS = 5 * 60_000
/** A request that has waited this long counts as an outage, because a frozen controller never refuses. */
const OVERDUE_MS = 6000
/** Events start at most one request in this time. */
const EVENT_GAP_MS = 1000

/**
 * @typedef {object} Schedule
 * @property {number} [everyMs] The time between requests; `Infinity` for a single one.
 * @property {boolean} [onEvents] Whether a cluster event makes the next request due.
 * @property {() => string} [key] The choices that the request depends on. If they change, the answer is discarded.
 */

/** @template T */
export class Source {
  /** @type {T | undefined} */
  data
  /** @type {Problem | undefined} */
  problem
  /** When `data` arrived, by the browser's clock. */
  at = 0
  #askedAt = 0
  #dueAt = 0
  #key = ''
  /** @type {object?} */
  #pending = null

  /** @param {() => Promise<T>} load @param {Schedule} schedule @param {() => void} changed */
  constructor(load, { everyMs = 5000, onEvents = true, key = () => '' }, changed) {
    this.load = load
    this.schedule = { everyMs, onEvents, key }
    this.changed = changed
  }

  get #isForbidden() {
    return this.problem?.status === 403
  }

  get isStale() {
    return Boolean(this.problem?.isOutage || (this.#pending && Date.now() - this.#askedAt > OVERDUE_MS))
  }

  /** Makes the next request due at once. */
  expire() {
    this.#dueAt = 0
  }

  noteEvent() {
    if (this.schedule.onEvents && !this.#isForbidden) this.#dueAt = Math.min(this.#dueAt, this.#askedAt + EVENT_GAP_MS)
  }

  /** Sends the request if it is due. */
  async poll() {
    const key = this.schedule.key()
    if (key !== this.#key) {
      this.#key = key
      this.data = this.problem = undefined
    } else if (this.#pending || Date.now() < this.#dueAt) return
    const request = (this.#pending = {})
    this.#askedAt = Date.now()
    this.#dueAt = Infinity
    const [result] = await Promise.allSettled([this.load()])
    if (this.#pending !== request) return
    this.#pending = null
    if (result.status === 'fulfilled') {
      this.data = result.value
      this.problem = undefined
      this.at = Date.now()
    } else {
      this.problem = result.reason instanceof Problem ? result.reason : new Problem(0, '', String(result.reason))
      if (!this.problem.isOutage) this.data = undefined
    }
    const usualMs = Math.max(this.schedule.everyMs, this.#isForbidden ? FORBIDDEN_RETRY_MS : 0)
    this.#dueAt = Math.min(this.#dueAt, Date.now() + (this.problem?.isOutage ? RETRY_MS : usualMs))
    this.changed()
  }
}
