// Writes, faults, leaders and in-sync replicas on one time axis. Chaos reports use this drawing too.

import { h } from '../lib/dom.js'
import { day, duration, zone } from '../lib/format.js'
import { TimeAxis } from './axis.js'
// Chaos reports remove imports line by line, so each must fit on one.
import { box, canvas, legend, nodeColour, titled } from './canvas.js'
import { CHARACTER_WIDTH, TEXT_LINE, fitted, text, textLines, textWidth, wrapped } from './canvas.js'
import { rateArea } from './rate.js'

/**
 * @typedef {{from: number, to: number}} Period
 * @typedef {Period & {node: number | null, epoch: number, cause?: string}} Leadership
 * @typedef {Period & {isr: number[], replicas: number}} InSync
 * @typedef {Period & {style: 'up' | 'limited' | 'fault', text: string, cause?: string}} Condition
 * @typedef {{at: number, style: 'unclean' | 'rebalance', text: string}} Marker
 *
 * @typedef {object} Lane
 * @property {string} label
 * @property {[above: string, beside: string]} [split] The label in two parts, for when it is too long.
 * @property {string} [href]
 * @property {string} [role] What its leaders are. Defaults to `broker`.
 * @property {Leadership[]} [leaders]
 * @property {InSync[]} [inSync]
 * @property {Condition[]} [conditions]
 * @property {Marker[]} [markers]
 *
 * @typedef {object} Timeline
 * @property {number} from
 * @property {number} to
 * @property {boolean} [isElapsed]
 * @property {import('./rate.js').Rate} rate
 * @property {Period[]} pauses Times without writes.
 * @property {{at: number, text: string, title?: string}[]} notes Oldest first.
 * @property {{title: string, lanes: Lane[]}[]} sections
 */

const [BAR, ISR_HEIGHT, RATE_HEIGHT, NOTE_LINE, NOTE_LINES] = [18, 9, 104, 20, 3]
const THINNEST = 2

/**
 * Where times are drawn. The lanes' labels are to the left of it.
 * @param {number} width
 */
export const plotArea = width => ({ left: width < 640 ? 92 : 176, right: width - 2 })

const MARKERS = {
  unclean: h('path.unclean', { d: 'M0-7l7.5 13h-15z' }),
  rebalance: h('path.rebalance', { d: 'M0-6l6 6-6 6-6-6z' }),
}

/**
 * Draws a period with the first of `labels` that fits.
 * @param {TimeAxis} axis @param {Period} period @param {number} y @param {string} style @param {string[]} labels
 */
function bar(axis, { from, to }, y, style, labels) {
  const [x, width] = [axis.x(from), Math.max(THINNEST, axis.x(to) - axis.x(from) - 1)]
  const label = labels.find(label => label.length * CHARACTER_WIDTH + 10 < width)
  return [box(style, x, y, width, BAR), label && text(`inner on-${style}`, x + 6, y + 13, label)]
}

/** @param {TimeAxis} axis @param {Lane} lane @param {number} y @param {import('../lib/dom.js').Child} name */
function drawLane(axis, lane, y, name) {
  const { label, href, role = 'broker', leaders = [], inSync = [], conditions = [], markers = [] } = lane
  /** @template {Period} T @param {T[]} periods */
  const shown = periods => periods.filter(({ from, to }) => to > axis.from && from < axis.to)
  /** @param {string} what @param {Period & {cause?: string}} period */
  const title = (what, { from, cause }) =>
    `${label}: ${what}${from > axis.from ? `, from ${axis.label(from, 1)}` : ''}${cause ? `\n${cause}` : ''}`
  return h(
    'g',
    { 'data-lane': label },
    href ? h('a', { href }, titled(label, name)) : titled(label, name),
    shown(conditions).map(condition =>
      titled(
        title(condition.text, condition),
        condition.style === 'up'
          ? box('up', axis.x(condition.from), y + 7, axis.x(condition.to) - axis.x(condition.from), 4, 2)
          : bar(axis, condition, y, condition.style, [condition.text]),
      ),
    ),
    shown(leaders).map(period => {
      const { node, epoch } = period
      return node === null
        ? titled(title(`no leader in epoch ${epoch}`, period), bar(axis, period, y, 'leaderless', ['no leader']))
        : titled(
            title(`${role} ${node} leads in epoch ${epoch}`, period),
            bar(axis, period, y, nodeColour(node), [
              `${role} ${node} · epoch ${epoch}`,
              `${node} · e${epoch}`,
              `${node}`,
            ]),
          )
    }),
    shown(inSync).map(period => {
      const { from, to, isr, replicas } = period
      const height = Math.max(1, ISR_HEIGHT * Math.min(1, isr.length / replicas))
      return titled(
        title(`in sync are ${isr.join(', ') || 'none'}`, period),
        box(
          isr.length < replicas ? 'isr-short' : 'isr-full',
          axis.x(from),
          y + BAR + 2 + ISR_HEIGHT - height,
          Math.max(1, axis.x(to) - axis.x(from)),
          height,
          0,
        ),
      )
    }),
    markers
      .filter(({ at }) => axis.contains(at))
      .map(({ at, style, text }) =>
        h(
          'g',
          { transform: `translate(${axis.x(at)} ${y + (leaders.length ? BAR + 3 : BAR / 2)})` },
          h('title', `${label}: ${text}, at ${axis.label(at, 1)}`),
          MARKERS[style],
        ),
      ),
  )
}

/**
 * Puts each note in the first line that has room. Without room it keeps its tooltip.
 * @param {TimeAxis} axis
 * @param {Timeline['notes']} notes
 */
function placeNotes(axis, notes) {
  /** @type {number[]} */
  const lineEnds = []
  return notes
    .filter(({ at }) => axis.contains(at))
    .map(note => {
      const x = axis.x(note.at)
      const label = fitted(note.text, Math.min(280, (axis.right - axis.left) / 2))
      const width = label.length * CHARACTER_WIDTH + 10
      const start = x + width > axis.right ? x - width : x
      let line = 0
      while (line < NOTE_LINES && lineEnds[line] > start - 4) line++
      // A note without room gets a dot below the labels, where it covers none.
      if (line === NOTE_LINES) return { ...note, x, start, line, label: '' }
      lineEnds[line] = start + width
      return { ...note, x, start, line, label }
    })
}

/** @param {TimeAxis} axis @param {Period[]} pauses @param {number} top @param {number} bottom */
function drawPauses(axis, pauses, top, bottom) {
  let labelledUntil = 0
  const drawn = pauses
    .filter(({ from, to }) => to > axis.from && from < axis.to)
    .map(({ from, to }) => {
      const [x, width] = [axis.x(from), Math.max(THINNEST, axis.x(to) - axis.x(from))]
      const label = `writes paused ${duration(to - from)}`
      const labelWidth = textWidth(label)
      const start = Math.min(x + width + 6, axis.right - labelWidth)
      const hasRoom = start > labelledUntil
      if (hasRoom) labelledUntil = start + labelWidth
      return {
        band: titled(label, box('pause', x, top, width, bottom - top, 0)),
        label: hasRoom && text('alarm halo', start, top + 14, label),
      }
    })
  return [drawn.map(({ band }) => band), drawn.map(({ label }) => label)]
}

/** @param {Timeline} timeline @param {number} width */
export function drawTimeline(timeline, width) {
  const { left, right } = plotArea(width)
  const axis = new TimeAxis(timeline, left, right)
  const notes = placeNotes(axis, timeline.notes)
  const rateTop = 28 + NOTE_LINE * Math.max(0, ...notes.map(({ line }) => line + 1))
  const rateBottom = rateTop + RATE_HEIGHT
  let y = rateBottom + 16
  const sections = timeline.sections
    .filter(({ lanes }) => lanes.length)
    .map(({ title, lanes }) => {
      const heading = text('section halo', 0, y + 20, title)
      y += 30
      // Long names go above their lanes, once for all lanes that share them.
      const isSplit = lanes.some(({ label }) => textWidth(label) > left - 4)
      return h(
        'g',
        heading,
        lanes.map((lane, index) => {
          const [above, beside] = isSplit ? (lane.split ?? [lane.label, '']) : ['', lane.label]
          const lines = above && above !== lanes[index - 1]?.split?.[0] ? wrapped(above, right) : []
          const caption = textLines('ink halo', 0, y + 11, lines)
          y += lines.length * TEXT_LINE
          const drawn = drawLane(axis, lane, y, [caption, text(isSplit ? '' : 'ink', 0, y + 13, beside)])
          y += BAR + (lane.inSync ? ISR_HEIGHT + 10 : 6)
          return drawn
        }),
      )
    })
  const bottom = y
  const markers = timeline.sections.flatMap(({ lanes }) => lanes.flatMap(lane => lane.markers ?? []))
  const hasMarker = (/** @type {string} */ style) =>
    markers.some(marker => marker.style === style && axis.contains(marker.at))
  /** @type {[import('../lib/dom.js').Child, string][]} */
  const symbols = [
    [box('node-1', -7, -6, 14, 12), 'leader and epoch'],
    [box('leaderless', -7, -6, 14, 12), 'no leader'],
    [box('isr-full', -7, -4, 14, 9, 0), 'all replicas in sync'],
    [box('isr-short', -7, 0, 14, 5, 0), 'fewer in sync'],
  ]
  if (hasMarker('unclean')) symbols.push([MARKERS.unclean, 'unclean election'])
  if (hasMarker('rebalance')) symbols.push([MARKERS.rebalance, 'rebalance'])
  const key = legend(symbols, { left: width < 640 ? 0 : left, top: bottom + 28, right })
  return canvas(
    'Timeline of writes, leaders and in-sync replicas',
    width,
    key.bottom,
    text('section', 0, 12, timeline.rate.label),
    !timeline.isElapsed && text('end', right, 12, `${day(timeline.from)} ${zone(timeline.from)}`),
    axis.grid(rateBottom + 26, bottom),
    h(
      'g',
      notes.map(({ x, line }) => h('path.note-line', { d: `M${x} ${26 + line * NOTE_LINE}V${bottom}` })),
    ),
    rateArea(timeline.rate, axis, rateTop, rateBottom),
    h('g', drawPauses(axis, timeline.pauses, rateTop, rateBottom)),
    axis.labels(rateBottom + 18),
    h(
      'g',
      notes.map(({ x, start, line, label, text: full, title }) =>
        titled(
          title ?? full,
          h('circle.note', { cx: x, cy: 26 + line * NOTE_LINE, r: 3.5 }),
          text(`ink halo ${start < x ? 'end' : ''}`, x + (start < x ? -8 : 8), 30 + line * NOTE_LINE, label),
        ),
      ),
    ),
    h('g', sections),
    axis.labels(bottom + 16),
    key.shapes,
  )
}
