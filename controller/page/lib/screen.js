// The open view: the requests that feed it, and when it is drawn.

import { Source } from './source.js'

/**
 * A view starts its requests and returns the function that draws it. It gets the names in its route as arguments.
 * @typedef {(...names: string[]) => () => import('./dom.js').Child} View
 */

/** @type {Source<unknown>[]} */
let sources = []
let isDrawQueued = false

/** What a view may replace for as long as it is open. */
const DEFAULTS = {
  /** A view that shows a moving time range gives the fixed range. */
  permalink: () => location.hash,
  /** What the footer says. */
  age: () => ({ state: 'Live', at: freshness().at }),
  /** Stops the view's own requests. */
  close() {},
}

/** `draw` is set by the page's shell. */
export const screen = { draw() {}, ...DEFAULTS }

export function redraw() {
  if (isDrawQueued) return
  isDrawQueued = true
  requestAnimationFrame(() => {
    isDrawQueued = false
    screen.draw()
  })
}

/**
 * Repeats a request for as long as the view is open.
 * @template T
 * @param {() => Promise<T>} load
 * @param {import('./source.js').Schedule} [schedule]
 */
export function watch(load, schedule = {}) {
  const source = new Source(load, schedule, redraw)
  sources.push(source)
  source.poll()
  return source
}

/**
 * Repeats the last result of a costly `draw` while the address and the given values stay the same.
 * @param {() => import('./dom.js').Child} draw
 */
export function remembered(draw) {
  /** @type {{inputs: unknown[], result: import('./dom.js').Child} | undefined} */
  let last
  return (/** @type {unknown[]} */ ...values) => {
    const inputs = [location.hash, ...values]
    if (!last?.inputs.every((input, index) => input === inputs[index])) last = { inputs, result: draw() }
    return last.result
  }
}

export function closeView() {
  sources = []
  screen.close()
  Object.assign(screen, DEFAULTS)
}

export const pollSources = () => sources.forEach(source => source.poll())

export const noteEvent = () => sources.forEach(source => source.noteEvent())

/** Repeats all requests now, for example after a change. */
export function refresh() {
  sources.forEach(source => source.expire())
  pollSources()
}

/** Returns when the picture was last updated and, during an outage, the source with the oldest data. */
export function freshness() {
  const stale = sources.filter(source => source.isStale).sort((a, b) => (a.at || Infinity) - (b.at || Infinity))
  return { at: Math.max(0, ...sources.map(source => source.at)), stale: stale.at(0) }
}
