// `#/groups/NAME`: a group's lag by partition, its members, and resetting its offsets.

import { get, path, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, counted, moment, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { groupState, lagRecords, lagTime, largest, meter, partitionLink } from '../parts/cells.js'
import { action } from '../parts/dialog.js'
import { field, selectField } from '../parts/fields.js'
import { badge, card, empty, gaps, heading, loaded, notice, prose, tiles } from '../parts/panel.js'
import { blockedKeys, shareNotices, sharePartitions } from '../parts/share-group.js'
import { table } from '../parts/table.js'

/** @import { Change } from '../parts/dialog.js' */

/** @type {import('../parts/fields.js').Options} */
const TARGETS = [
  ['earliest', 'The earliest record'],
  ['latest', 'The end'],
  ['timestamp', 'A time'],
  ['offset', 'An offset'],
  ['shift', 'A number of records from here'],
]

/** The request that commits the offsets of a dry run. @param {Api.OffsetReset[]} items */
function exactReset(items) {
  const moved = items.filter(({ new_offset }) => new_offset !== null)
  if (!moved.length) throw new Error('The group has no committed offsets to move.')
  const topics = [...new Set(moved.map(({ topic }) => topic))].map(topic => ({
    topic,
    offsets: moved.filter(it => it.topic === topic).map(it => ({ partition: it.partition, offset: it.new_offset })),
  }))
  return { to: 'exact', topics }
}

/** @param {Api.GroupDetail} group @returns {Change} */
function reset({ name, partitions }) {
  /** @param {object} [body] @returns {Promise<Api.List<Api.OffsetReset>>} */
  const request = body => send('PUT', path`/groups/${name}/offsets`, body)
  return {
    title: `Reset the offsets of ${name}`,
    verb: 'Reset offsets',
    about: 'The group will read records again, or skip them. Its consumers must be stopped.',
    typed: name,
    fields: ({ to }) => [
      selectField('Topic', 'topic', [['', 'All topics'], ...new Set(partitions.map(({ topic }) => topic))]),
      selectField('Move to', 'to', TARGETS),
      to === 'timestamp' && field('Time', 'time', { type: 'datetime-local', step: 1, required: true }),
      to === 'offset' && field('Offset', 'amount', { type: 'number', min: 0, required: true }),
      to === 'shift' && field('Records', 'amount', { type: 'number', required: true }, 'A negative number moves back.'),
    ],
    async preview({ to, topic, time, amount }, plan) {
      const { items } = await request({
        to,
        value: time ? new Date(time).getTime() : amount ? Number(amount) : undefined,
        topics: topic ? [{ topic }] : undefined,
        dry_run: true,
      })
      plan.body = exactReset(items)
      return table('Preview', items, [
        {
          name: 'Partition',
          kind: 'wide',
          cell: ({ topic, partition, remark }) => [`${topic}-${partition} `, h('span.quiet', remark)],
        },
        { name: 'Now', kind: 'number', cell: ({ committed_offset }) => number(committed_offset) },
        { name: 'After', kind: 'number', cell: ({ new_offset }) => h('strong', number(new_offset)) },
        { name: 'Left to read', kind: 'number', cell: ({ lag }) => number(lag) },
      ])
    },
    async run(_, { body }) {
      return `Reset ${counted((await request(body)).items.length, 'partition')}`
    },
  }
}

/** @param {string} name @returns {Change} */
const deleteGroup = name => ({
  title: `Delete ${name}`,
  verb: 'Delete group',
  about: 'Its committed offsets are deleted. A consumer that joins later starts where its auto.offset.reset says.',
  typed: name,
  async run() {
    await send('DELETE', path`/groups/${name}`)
    location.hash = '#/groups'
    return `${name} was deleted`
  },
})

/** @param {Api.GroupDetail} group */
function partitionTable({ partitions, member_details }) {
  const most = largest(partitions, ({ lag }) => lag)
  const clients = new Map(member_details.map(({ member_id, client_id }) => [member_id, client_id]))
  return table('Partitions', partitions, [
    { name: 'Partition', kind: 'wide', sort: ({ topic, partition }) => `${topic} ${partition}`, cell: partitionLink },
    { name: 'Behind by', kind: 'number', sort: ({ lag_ms }) => lag_ms, cell: lagTime },
    {
      name: 'Unread records',
      kind: 'number',
      sort: ({ lag }) => lag,
      cell: ({ lag, past_end }) => (past_end ? badge('warn', 'Past the end') : meter(lag, most, number(lag))),
    },
    { name: 'Committed', kind: 'number', cell: ({ committed_offset }) => number(committed_offset) },
    { name: 'End', kind: 'number', cell: ({ end_offset }) => number(end_offset) },
    { name: 'Consumer', cell: ({ member_id }) => clients.get(member_id ?? '') ?? UNKNOWN },
  ])
}

/** @param {Api.GroupDetail} group */
const memberTable = ({ member_details }) =>
  table('Members', member_details, [
    { name: 'Client', cell: ({ client_id }) => client_id },
    { name: 'Host', cell: ({ client_host }) => client_host },
    { name: 'Member', cell: ({ instance_id, member_id }) => h('span.quiet', instance_id ?? member_id) },
    {
      name: 'Assignment',
      kind: 'wide',
      cell: ({ assignment }) =>
        assignment?.map(({ topic, partitions }) => `${topic} ${partitions.join(', ')}`).join('; ') || UNKNOWN,
    },
  ])

/** @param {Api.GroupDetail} group */
function expiredNotice({ partitions }) {
  const expired = partitions.reduce((sum, { expired_offsets }) => sum + (expired_offsets ?? 0), 0)
  return expired > 0 && notice('warn', `Deleted before the group had read them: ${counted(expired, 'offset')}.`)
}

/** @param {string} name */
export default function group(name) {
  /** @type {import('../lib/source.js').Source<Api.GroupDetail>} */
  const detail = watch(() => get(path`/groups/${name}`))

  return () => {
    const { data } = detail
    const top = heading(name, {
      parent: ['Groups', '#/groups'],
      about: data && `Generation ${data.generation}, ${data.type} protocol, coordinated by broker ${data.coordinator}`,
      actions: data && [
        action('Reset offsets', () => reset(data)),
        action('Delete group', () => deleteGroup(name), 'danger'),
      ],
    })
    if (!data)
      return [
        top,
        h(
          'div.card',
          loaded(detail, () => null),
        ),
      ]
    return [
      top,
      data.stuck && notice('warn', prose(data.stuck)),
      expiredNotice(data),
      shareNotices(data),
      tiles([
        ['State', groupState(data)],
        ['Behind by', lagTime(data)],
        [data.share ? 'Unfinished records' : 'Unread records', lagRecords(data)],
        ['Members', number(data.members)],
        data.share ? ['Order', data.share.ordered ? 'By key' : 'None'] : ['Last commit', moment(data.last_commit_ms)],
      ]),
      blockedKeys(data),
      card(
        'Partitions',
        data.partitions.length
          ? (data.share ? sharePartitions : partitionTable)(data)
          : empty('No committed offsets to show'),
        gaps(data),
        data.omitted_partitions
          ? notice('warn', `The totals include ${counted(data.omitted_partitions, 'partition')} not listed here.`)
          : null,
      ),
      card(
        'Members',
        data.member_details.length
          ? memberTable(data)
          : empty('No consumer is running', 'The offsets can be reset now.'),
      ),
    ]
  }
}
