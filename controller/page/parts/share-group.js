// What a share group has waiting, in flight and blocked, and retrying or skipping blocked records.

import { path, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { counted, duration, number } from '../lib/format.js'
import { lagTime, largest, meter, partitionLink } from './cells.js'
import { action } from './dialog.js'
import { card, notice } from './panel.js'
import { table } from './table.js'

/** @import { Change } from './dialog.js' */

/** @param {string} group @param {'retry' | 'skip'} route @param {Api.UnblockKeys} keys */
async function unblock(group, route, keys) {
  /** @type {Api.KeysUnblocked} */
  const { items } = await send('POST', path`/groups/${group}/${route}`, keys)
  const errors = items.flatMap(({ error }) => error ?? [])
  if (errors.length) throw new Error(`Not all partitions confirmed the change: ${errors.join('; ')}`)
  const total = items.reduce((sum, { records }) => sum + (records ?? 0), 0)
  return counted(total, 'record')
}

/** @param {Api.UnblockKeys} keys */
const named = ({ all, topic, partition, offset }) =>
  all ? 'all blocked records' : `offset ${offset} of ${topic}-${partition}`

/** @param {string} group @param {Api.UnblockKeys} keys @returns {Change} */
const retry = (group, keys) => ({
  title: `Retry ${named(keys)}`,
  verb: 'Deliver again',
  about: 'The delivery count starts from zero. A record that fails again blocks its key again.',
  run: async () => `${await unblock(group, 'retry', keys)} will be delivered again`,
})

/** @param {string} group @param {Api.UnblockKeys} keys @returns {Change} */
const skip = (group, keys) => ({
  title: `Skip ${named(keys)}`,
  verb: 'Skip record',
  about: 'Its key continues without it. If the group has a dead-letter topic, the letter is written first.',
  typed: group,
  run: async () => `Skipped ${await unblock(group, 'skip', keys)}`,
})

/** @param {Api.GroupDetail} group */
export function sharePartitions({ partitions }) {
  const most = largest(partitions, ({ share }) => share?.waiting)
  return table('Partitions', partitions, [
    { name: 'Partition', kind: 'wide', sort: ({ topic, partition }) => `${topic} ${partition}`, cell: partitionLink },
    { name: 'Behind by', kind: 'number', sort: ({ lag_ms }) => lag_ms, cell: lagTime },
    {
      name: 'Waiting',
      kind: 'number',
      sort: ({ share }) => share?.waiting,
      cell: ({ share }) => meter(share?.waiting, most, number(share?.waiting)),
    },
    { name: 'In flight', kind: 'number', cell: ({ share }) => number(share?.in_flight) },
    { name: 'Blocked', kind: 'number', cell: ({ share }) => number(share?.blocked_keys) },
    { name: 'Letters due', kind: 'number', cell: ({ share }) => number(share?.pending_dead_letters) },
    { name: 'Start', kind: 'number', cell: ({ committed_offset }) => number(committed_offset) },
    { name: 'End', kind: 'number', cell: ({ end_offset }) => number(end_offset) },
  ])
}

/** @param {Api.GroupDetail} group */
export const shareNotices = ({ partitions }) =>
  partitions.map(({ topic, partition, share }) => [
    [share?.dead_letter_error, share?.delivery_error].map(
      why => why && notice('bad', `${topic}-${partition}: ${why}.`),
    ),
    share?.full_window &&
      notice(
        'warn',
        `${topic}-${partition}: the window is full. The key at offset ${share.full_window.head_offset} has ` +
          `${counted(share.full_window.records, 'record')} in it.`,
      ),
  ])

/** @param {Api.GroupDetail} group */
export function blockedKeys({ name, partitions }) {
  const rows = partitions.flatMap(
    ({ topic, partition, share }) =>
      share?.blocked.map(record => ({ topic, partition, left: share.retention_left_ms, ...record })) ?? [],
  )
  if (!rows.length) return null
  return card(
    { title: 'Blocked records', actions: action('Retry all', () => retry(name, { all: true })) },
    table('Blocked records', rows, [
      {
        name: 'Record',
        kind: 'wide',
        cell: ({ topic, partition, offset }) =>
          h(
            'a',
            { href: path`#/topics/${topic}/records?partition=${partition}&offset=${offset}` },
            `${topic}-${partition}, offset ${offset}`,
          ),
      },
      { name: 'Key', cell: ({ key }) => key != null && h('code', key) },
      {
        name: 'Cause',
        cell: ({ rejected, retrying }) =>
          rejected ? 'Rejected' : retrying ? 'Released, still retried' : 'Delivery limit',
      },
      { name: 'Deliveries', kind: 'number', cell: ({ deliveries }) => number(deliveries) },
      { name: 'Retention left', kind: 'number', cell: ({ left }) => duration(left) },
      {
        name: 'Actions',
        kind: 'actions',
        cell: ({ topic, partition, offset }) => [
          action('Retry', () => retry(name, { topic, partition, offset }), 'plain'),
          action('Skip', () => skip(name, { topic, partition, offset }), 'plain danger'),
        ],
      },
    ]),
  )
}
