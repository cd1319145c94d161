// The time range of the history: the last so many minutes, or two fixed times. It is kept in the address.

import { plotArea } from '../drawings/timeline.js'
import { now } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { DAY, HOUR, MINUTE, duration } from '../lib/format.js'
import { chosenNumber, linkWith } from '../lib/route.js'
import { icon } from './icons.js'
import { tabs } from './panel.js'

const PRESETS = [MINUTE, 15 * MINUTE, HOUR, DAY, 7 * DAY]
const DEFAULT_SPAN = 15 * MINUTE
const [SHORTEST_SPAN, LONGEST_SPAN] = [100, 365 * DAY]
const SHORTEST_DRAG = 8

const bounded = (/** @type {number} */ span) => Math.min(LONGEST_SPAN, Math.max(SHORTEST_SPAN, span))

let clusterStart = -Infinity

/**
 * Keeps the default range from showing mostly the time before a new cluster existed.
 * @param {number} at
 */
export const noteClusterStart = at => (clusterStart = at)

export function chosenRange() {
  const [from, to] = [chosenNumber('from'), chosenNumber('to')]
  if (from !== null && to !== null && from > 0 && from < now())
    return { from, to: from + bounded(to - from), isLive: false }
  const end = Math.round(now())
  const span = chosenNumber('last') ?? Math.min(DEFAULT_SPAN, MINUTE * Math.ceil((end - clusterStart) / MINUTE))
  return { from: end - bounded(span), to: end, isLive: true }
}

/** @param {number} from @param {number} to */
export const rangeLink = (from, to) => linkWith({ from: Math.round(from), to: Math.round(to), last: null })

export function rangeControls() {
  const { from, to, isLive } = chosenRange()
  const span = to - from
  /**
   * Moves both ends by shares of the span.
   * @param {import('./icons.js').IconName} name
   * @param {string} title
   * @param {number[]} shares
   */
  const move = (name, title, [start, end]) =>
    h(
      'button',
      {
        title,
        onclick() {
          const excess = Math.max(0, to + end * span - now())
          location.hash = rangeLink(from + start * span - excess, to + end * span - excess)
        },
      },
      icon(name),
    )
  return [
    tabs(
      'Time range',
      PRESETS.map(last => [
        duration(last),
        linkWith({ last, from: null, to: null, incident: null }),
        isLive && span === last,
      ]),
    ),
    h(
      'div.joined',
      move('left', 'Earlier', [-0.5, -0.5]),
      move('minus', 'Zoom out', [-0.5, 0.5]),
      move('plus', 'Zoom in', [0.25, -0.25]),
      move('right', 'Later', [0.5, 0.5]),
    ),
  ]
}

/**
 * Lets a mouse drag across a timeline to zoom in.
 * @param {import('../lib/dom.js').Child} timeline
 */
export const zoomable = timeline => h('div.zoomable', { onmousedown: startDrag }, timeline, h('div.selection'))

/** @param {MouseEvent} down */
function startDrag(down) {
  const holder = /** @type {HTMLElement} */ (down.currentTarget)
  const { style } = /** @type {HTMLElement} */ (holder.lastElementChild)
  const bounds = holder.getBoundingClientRect()
  const { left, right } = plotArea(bounds.width)
  if (down.button !== 0 || down.clientX - bounds.left < left) return
  down.preventDefault()
  const edges = (/** @type {MouseEvent} */ event) =>
    [down, event].map(({ clientX }) => Math.min(right, Math.max(left, clientX - bounds.left))).sort((a, b) => a - b)
  const drag = new AbortController()
  addEventListener(
    'mousemove',
    event => {
      const [start, end] = edges(event)
      Object.assign(style, { left: `${start}px`, width: `${end - start}px` })
    },
    drag,
  )
  addEventListener(
    'mouseup',
    event => {
      drag.abort()
      style.width = ''
      const { from, to } = chosenRange()
      const [start, end] = edges(event)
      const time = (/** @type {number} */ x) => from + ((to - from) * (x - left)) / (right - left)
      if (end - start >= SHORTEST_DRAG) location.hash = rangeLink(time(start), time(end))
    },
    drag,
  )
}
