// The measured steps of one failover.

import { h } from '../lib/dom.js'
import { clock, duration } from '../lib/format.js'
import { box, canvas, text } from './canvas.js'

const [ROW, TOP, LEFT, VALUE_WIDTH] = [30, 26, 92, 84]
/** Catching up can take thousands of times as long as the other steps, so its bar is cut beyond this factor. */
const LONGEST_CATCH_UP = 1.6

/**
 * The steps up to the first write are those of one partition, because only then are they in order.
 * @param {Api.Failover} failover @param {number} width
 */
export function drawFailover(failover, width) {
  const worst = failover.partitions.find(({ pause }) => pause)
  const start = Math.min(failover.last_write_ms ?? Infinity, failover.detected_ms)
  /** @type {[string, Api.Known, string][]} */
  const steps = [
    ['Detected', failover.detected_ms, ''],
    [
      'Elected',
      (worst ?? failover).elected_ms,
      (worst?.kept_leader ?? !failover.partition_count) ? 'the leader stayed' : 'no leader yet',
    ],
    ['First write', worst?.first_write_ms, worst?.pause?.ongoing ? 'still paused' : 'none measured'],
    ['All in sync', failover.in_sync_ms, 'not yet'],
  ]
  const times = steps.map(([, at]) => Math.max(0, (at ?? start) - start))
  const serving = Math.max(1, ...times.slice(0, -1))
  const longest = Math.min(Math.max(serving, ...times), serving * LONGEST_CATCH_UP)
  const x = (/** @type {number} */ ms) => LEFT + Math.min(1, ms / longest) * (width - LEFT - VALUE_WIDTH)
  const origin = start === failover.last_write_ms ? 'the last write' : 'the decision'
  return canvas(
    `Steps of the failover from broker ${failover.broker}`,
    width,
    TOP + steps.length * ROW,
    text('', 0, 12, `Time since ${origin}, at ${clock(start, true)}`),
    h('path.grid', { d: `M${LEFT} ${TOP}v${steps.length * ROW}` }),
    steps.map(([name, at, otherwise], index) => {
      const [y, time] = [TOP + index * ROW + 6, times[index]]
      const left = x(Math.max(0, ...times.slice(0, index).filter(earlier => earlier <= time)))
      const right = Math.max(x(time), left + 3)
      return h(
        'g',
        { 'data-step': name },
        text('ink', 0, y + 13, name),
        at == null
          ? text('', LEFT + 8, y + 13, otherwise)
          : [
              box(index === steps.length - 1 ? 'isr-full' : 'leader', left, y, right - left, 18),
              time > longest && h('path.cut', { d: `M${right - 22} ${y + 20}l6-22m2 22l6-22` }),
              text('ink strong', right + 8, y + 13, duration(time)),
            ],
      )
    }),
  )
}
