// A horizontal time axis.

import { h } from '../lib/dom.js'
import { DAY, HOUR, MINUTE, SECOND, clock, day } from '../lib/format.js'
import { text } from './canvas.js'

const TICK_GAP = 96
const STEPS = [
  ...[10, 20, 50, 100, 200, 500],
  ...[SECOND, MINUTE].flatMap(unit => [1, 2, 5, 10, 15, 30].map(count => count * unit)),
  ...[1, 2, 3, 6, 12].map(count => count * HOUR),
]

export class TimeAxis {
  /**
   * With `isElapsed`, times are milliseconds since a start and not dates.
   * @param {{from: number, to: number, isElapsed?: boolean}} range
   * @param {number} left
   * @param {number} right
   */
  constructor({ from, to, isElapsed = false }, left, right) {
    this.from = from
    this.to = to
    this.isElapsed = isElapsed
    this.left = left
    this.right = right
    const shortest = ((to - from) * TICK_GAP) / Math.max(TICK_GAP, right - left)
    this.step = STEPS.find(step => step >= shortest) ?? Math.ceil(shortest / DAY) * DAY
  }

  /**
   * Times outside the range are placed at its edges.
   * @param {number} at
   */
  x(at) {
    const share = Math.min(1, Math.max(0, (at - this.from) / (this.to - this.from)))
    return Math.round(10 * (this.left + share * (this.right - this.left))) / 10
  }

  /** @param {number} at */
  contains(at) {
    return at >= this.from && at <= this.to
  }

  /** @param {number} at */
  label(at, step = this.step) {
    if (this.isElapsed) return `${Number((at / SECOND).toFixed(2))} s`
    if (step >= DAY || (step >= HOUR && clock(at) === '00:00:00')) return day(at)
    return step >= MINUTE ? clock(at).slice(0, 5) : clock(at, step < SECOND)
  }

  /** Round times in the local time zone. */
  #ticks() {
    const shift = this.isElapsed ? 0 : new Date(this.from).getTimezoneOffset() * MINUTE
    const first = Math.ceil((this.from - shift) / this.step) * this.step + shift
    return Array.from(
      { length: Math.floor((this.to - first) / this.step) + 1 },
      (_, index) => first + index * this.step,
    )
  }

  /** @param {number} top @param {number} bottom */
  grid(top, bottom) {
    return h('path.grid', {
      d: this.#ticks()
        .map(at => `M${this.x(at)} ${top}V${bottom}`)
        .join(''),
    })
  }

  /** @param {number} y */
  labels(y) {
    const fitting = this.#ticks().filter(at => this.x(at) < this.right - 3.4 * this.label(at).length)
    return h(
      'g',
      fitting.map(at => text('middle', this.x(at), y, this.label(at))),
    )
  }
}
