// The recent rates of the cluster or of one topic.

import { rateChart } from '../drawings/rate.js'
import { get, now } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { MINUTE, bytes, compact } from '../lib/format.js'
import { chosen, linkWith } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { exportButton, figure } from './figure.js'
import { card, loaded, tabs } from './panel.js'

const STEP_MS = 2000

/** @typedef {'records_in' | 'bytes_in' | 'bytes_out' | 'failed_writes'} Field */

/** @type {{name: string, field: Field, label: string, format: typeof bytes}[]} */
const MEASURES = [
  { name: 'Records', field: 'records_in', label: 'Records written per second', format: compact },
  { name: 'In', field: 'bytes_in', label: 'Bytes written per second', format: bytes },
  { name: 'Out', field: 'bytes_out', label: 'Bytes read per second', format: bytes },
  { name: 'Failed', field: 'failed_writes', label: 'Failed batches per second, including retries', format: compact },
]

/** @param {string} [topic] */
export function watchThroughput(topic) {
  /** @type {import('../lib/source.js').Source<Api.Rates>} */
  const rates = watch(() => get('/rates', { topic, from: Math.round(now() - 5 * MINUTE), step_ms: STEP_MS }), {
    everyMs: STEP_MS,
    onEvents: false,
  })

  /**
   * The newest data point is null until it is complete, so fall back to the previous point.
   * @param {Field} field
   */
  const latest = field => rates.data?.[field].slice(-2).findLast(value => value !== null)

  /** @returns {[name: string, value: string, note: string]} */
  function writesTile() {
    const failed = latest('failed_writes')
    return ['Writes', compact(latest('records_in')), failed ? `records/s, ${compact(failed)} failed/s` : 'records/s']
  }

  function draw() {
    const measure = MEASURES.find(({ field }) => field === chosen('rate')) ?? MEASURES[0]
    const choices = tabs(
      'Rate',
      MEASURES.map(({ name, field }) => [name, linkWith({ rate: field }), field === measure.field]),
    )
    return card(
      { title: 'Throughput', actions: rates.data && [choices, exportButton('throughput')] },
      loaded(rates, data =>
        h(
          'div.body',
          figure('throughput', width =>
            rateChart({ ...measure, from: data.from_ms, step: data.step_ms, values: data[measure.field] }, width),
          ),
        ),
      ),
    )
  }
  return { latest, writesTile, draw }
}
