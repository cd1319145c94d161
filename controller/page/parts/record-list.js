// Records, a line each, that open to show their key, value and headers as they are stored.

import { h } from '../lib/dom.js'
import { bytes, clipped, counted, moment, number } from '../lib/format.js'
import { badge } from './panel.js'

const LINE_CHARACTERS = 200

/** @param {Api.RecordData} data */
const content = ({ text, hex }) => text ?? (hex ?? '').replace(/..(?!$)/g, '$& ')

/** @param {Api.RecordData | null} [data] */
function line(data) {
  if (!data?.size) return h('i.quiet', data ? 'empty' : 'null')
  return [data.text == null && badge(null, 'binary'), h('code', clipped(content(data), LINE_CHARACTERS))]
}

/** @param {string} name @param {Api.RecordData | null} [data] */
const part = (name, data) =>
  h(
    'div',
    h(
      'dt',
      name,
      data && h('span.quiet', ` ${bytes(data.size)}`, data.text == null && ', in hex', data.truncated && ', cut short'),
    ),
    h('dd', data?.size ? h('pre', content(data), data.truncated && '…') : line(data)),
  )

/** @param {Api.TopicRecord} record */
const entry = ({ partition, offset, timestamp, leader_epoch, transaction, key, value, headers, header_count }) =>
  h(
    'details.record',
    { key: `${partition} ${offset}`, class: transaction },
    h(
      'summary',
      h('span.number', partition),
      h('span.number', number(offset)),
      h('span.quiet', moment(timestamp, true)),
      h('span', line(key)),
      h(
        'span',
        transaction === 'aborted' && badge('bad', 'Aborted'),
        transaction === 'open' && badge('warn', 'Uncommitted'),
        line(value),
      ),
    ),
    h(
      'dl',
      part('Key', key),
      part('Value', value),
      headers.map(header => part(`Header ${header.name}`, header.value)),
    ),
    h(
      'p.quiet',
      `Written in leader epoch ${leader_epoch}. `,
      transaction && `Its transaction is ${transaction}. `,
      header_count > headers.length && `${counted(header_count - headers.length, 'more header')} not shown.`,
    ),
  )

/** @param {Api.TopicRecord[]} records */
export const recordList = records =>
  h(
    'div.records',
    h(
      'div.record-head',
      { 'aria-hidden': 'true' },
      h('span.number', 'Partition'),
      h('span.number', 'Offset'),
      h('span', 'Time'),
      h('span', 'Key'),
      h('span', 'Value'),
    ),
    records.map(entry),
  )
