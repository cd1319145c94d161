// The cluster's events from some time until now. It loads the newest first, and after that only what is new.

import { get, list } from './api.js'

/** As many as the controllers keep by default. */
const MOST_EVENTS = 20_000

export class EventLog {
  /**
   * Oldest first.
   * @type {Api.Event[]}
   */
  events = []
  /** Nothing is known about the time before this. */
  knownFrom = Infinity
  /**
   * Continues with older events; `null` if there are none.
   * @type {string | null | undefined}
   */
  #token

  /**
   * Whether older events are still to be loaded for a picture that begins at `from`.
   * @param {number} from
   */
  lacks(from) {
    return this.#token !== null && this.knownFrom > from
  }

  /**
   * Loads the new events, and one page of older ones if they are needed.
   * @param {number} from
   */
  async update(from) {
    if (this.#token !== undefined) {
      const newer = await list('/events', { after: this.events.at(-1)?.id ?? 0 })
      this.events = this.events.concat(newer.items)
    }
    if (this.lacks(from)) {
      /** @type {Api.EventPage} */
      const page = await get('/events', { order: 'desc', page_token: this.#token })
      this.events = page.items.reverse().concat(this.events)
      this.#token = page.next_page_token
      this.knownFrom = this.#token || page.dropped_through ? (this.events[0]?.at_ms ?? Infinity) : -Infinity
    }
    if (this.events.length > 2 * MOST_EVENTS) {
      this.events = this.events.slice(-MOST_EVENTS)
      this.#token = null
      this.knownFrom = this.events[0].at_ms
    }
    return this
  }
}

/**
 * When it happened, which for a broker's report or an annotation is before it was recorded.
 * @param {Api.Event} event
 */
export const timeOf = event => /** @type {number} */ (event.details.happened_at_ms ?? event.at_ms)
