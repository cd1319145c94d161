// A rate over time, as an area. Where the rate is unknown, the area has a gap instead of falling to zero.

import { h } from '../lib/dom.js'
import { compact } from '../lib/format.js'
import { TimeAxis } from './axis.js'
import { box, canvas, text, titled } from './canvas.js'

/**
 * Value `i` covers the `step` milliseconds from `from + i * step`.
 * @typedef {{label: string, from: number, step: number, values: (number | null)[], format?: typeof compact}} Rate
 */

const READOUTS = 120
const [BURST_WIDTH, PEAK_LABEL_WIDTH] = [8, 80]

/**
 * The next round number that can also be halved neatly.
 * @param {number} value
 */
function roundedUp(value) {
  const unit = 10 ** Math.floor(Math.log10(value))
  return unit * ([1, 2, 3, 4, 6, 8].find(factor => factor * unit >= value) ?? 10)
}

/**
 * Puts an arrow above each value that is cut off, and writes out the highest.
 * @param {{x: number, value: number}[]} bursts @param {TimeAxis} axis @param {number} top @param {typeof compact} format
 */
function burstMarks(bursts, axis, top, format) {
  /** @type {typeof bursts} */
  const marked = []
  for (const burst of bursts.toSorted((a, b) => b.value - a.value)) {
    if (marked.every(({ x }) => Math.abs(x - burst.x) >= BURST_WIDTH)) marked.push(burst)
  }
  return marked
    .map(({ x, value }, index) => {
      const side = x > axis.left + PEAK_LABEL_WIDTH ? -1 : 1
      return titled(
        `Cut off: reaches ${format(value)}`,
        h('path.burst', { d: `M${x} ${top - 9}l${BURST_WIDTH / 2} 7h${-BURST_WIDTH}z` }),
        index === 0 &&
          text(`small ink halo ${side < 0 ? 'end' : ''}`, x + BURST_WIDTH * side, top - 2, `peak ${format(value)}`),
      )
    })
    .reverse()
}

/** @param {Rate} rate @param {TimeAxis} axis @param {number} top @param {number} bottom */
export function rateArea({ from, step, values, format = compact }, axis, top, bottom) {
  const points = values
    .map((value, index) => ({ at: from + index * step, value }))
    .filter(({ at }) => at + step > axis.from && at < axis.to)
  const known = points.flatMap(({ value }) => value ?? []).sort((a, b) => b - a)
  // The burst after a pause must not flatten everything else, so the highest few values may be cut off.
  const typical = known[Math.floor(known.filter(Boolean).length / 20)] ?? 0
  const ceiling = roundedUp(Math.max(2, typical ? Math.min(known[0], 2 * typical) : (known[0] ?? 0)))
  const y = (/** @type {number} */ value) => (bottom - (bottom - top) * Math.min(1, value / ceiling)).toFixed(1)

  let [line, area, run, runLeft] = ['', '', '', 0]
  points.forEach(({ at, value }, index) => {
    if (value === null) return
    if (!run) [run, runLeft] = [`M${axis.x(at)} ${y(value)}`, axis.x(at)]
    run += `L${axis.x(at + step / 2)} ${y(value)}`
    if (points[index + 1]?.value != null) return
    line += `${run}H${axis.x(at + step)}`
    area += `${run}H${axis.x(at + step)}V${bottom}H${runLeft}z`
    run = ''
  })

  const bursts = points.flatMap(({ at, value }) =>
    value && value > ceiling ? { x: axis.x(at + step / 2), value } : [],
  )
  const every = Math.ceil(points.length / READOUTS)
  const readouts = points
    .filter((_, index) => index % every === 0)
    .map(({ at, value }) => {
      const x = axis.x(at + step / 2)
      const side = x > (axis.left + axis.right) / 2 ? -1 : 1
      return (
        value !== null &&
        h(
          'g.readout',
          box('', axis.x(at), top, axis.x(at + every * step) - axis.x(at), bottom - top, 0),
          h('circle', { cx: x, cy: y(value), r: 3.5 }),
          text(
            `ink halo ${side < 0 ? 'end' : ''}`,
            x + 8 * side,
            top + 12,
            `${format(value)} at ${axis.label(at, step)}`,
          ),
        )
      )
    })
  return h(
    'g',
    [0, ceiling / 2, ceiling].map(value => [
      h('path.grid', { d: `M${axis.left} ${y(value)}H${axis.right}` }),
      text('end', axis.left - 8, Number(y(value)) + 4, format(value)),
    ]),
    h('path.area', { d: area }),
    h('path.line', { d: line }),
    h('g', burstMarks(bursts, axis, top, format)),
    !known.length &&
      text('middle halo', (axis.left + axis.right) / 2, (top + bottom) / 2 - 8, 'No rates for this time'),
    h('g', { 'data-readout': true, 'aria-hidden': 'true' }, readouts),
  )
}

/** @param {Rate} rate @param {number} width */
export function rateChart(rate, width, height = 190) {
  const to = rate.from + Math.max(1, rate.values.length) * rate.step
  const axis = new TimeAxis({ from: rate.from, to }, 56, width - 2)
  return canvas(
    rate.label,
    width,
    height,
    text('', 0, 12, rate.label),
    rateArea(rate, axis, 30, height - 24),
    axis.labels(height - 5),
  )
}
