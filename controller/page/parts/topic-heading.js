// The heading of a topic's views, with the changes that can be made to the topic.

import { path, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { counted, number } from '../lib/format.js'
import { link } from '../lib/route.js'
import { action } from './dialog.js'
import { checkField, field } from './fields.js'
import { heading, notice, tabs } from './panel.js'
import { table } from './table.js'

/** @import { Change, Values } from './dialog.js' */

/** @param {string} name @returns {Change} */
function addPartitions(name) {
  const request = (/** @type {Values} */ { count }, /** @type {object} */ more) =>
    send('POST', path`/topics/${name}/partitions`, { count: Number(count), ...more })
  return {
    title: `Add partitions to ${name}`,
    verb: 'Add partitions',
    typed: name,
    fields: () => field('New total', 'count', { type: 'number', min: 2, required: true }),
    async preview(values) {
      const { keys_moved } = await request(values, { dry_run: true })
      return notice(
        'warn',
        `${Math.round(100 * keys_moved)} % of keys will map to another partition, which breaks their order.`,
      )
    },
    run: async values => `${name} has ${(await request(values, { confirm: name })).partitions_after} partitions`,
  }
}

/** @param {string} name @returns {Change} */
function truncate(name) {
  /** @param {object} body @returns {Promise<Api.List<Api.PartitionTruncated>>} */
  const request = body => send('POST', path`/topics/${name}/truncate`, body)
  return {
    title: `Delete records of ${name}`,
    verb: 'Delete records',
    about: 'The records are deleted from every replica. The topic and its settings stay.',
    typed: name,
    fields: () => [
      field('Partition', 'partition', { type: 'number', min: 0, placeholder: 'All' }),
      field('Written before', 'before', { type: 'datetime-local', step: 1 }, 'Leave it empty to delete all.'),
    ],
    async preview({ partition, before }, plan) {
      const { items } = await request({
        partition: partition ? Number(partition) : undefined,
        before_timestamp: before ? new Date(before).getTime() : undefined,
        dry_run: true,
      })
      const known = items.filter(({ error }) => !error)
      plan.body = { before_offsets: known.map(it => ({ partition: it.partition, offset: it.new_log_start_offset })) }
      return table('Records to delete', items, [
        { name: 'Partition', cell: ({ partition }) => partition },
        { name: 'Starts at', kind: 'number', cell: ({ log_start_offset }) => number(log_start_offset) },
        {
          name: 'Will start at',
          kind: 'number',
          cell: ({ new_log_start_offset, error }) => (error ? `Unchanged: ${error}` : number(new_log_start_offset)),
        },
      ])
    },
    async run(_, { body }) {
      const { items } = await request({ before_offsets: [], ...body, confirm: name })
      const failed = items.filter(({ error }) => error)
      if (failed.length)
        throw new Error(`${failed.length} of ${counted(items.length, 'partition')} failed: ${failed[0].error}`)
      return `The records of ${counted(items.length, 'partition')} were deleted`
    },
  }
}

/** @param {string} name @returns {Change} */
const deleteTopic = name => ({
  title: `Delete ${name}`,
  verb: 'Delete topic',
  about: 'The topic and all of its records are deleted. This cannot be undone.',
  typed: name,
  fields: () => checkField('Delete it even if the archive cannot take a last restore point', 'without_point'),
  async run(values) {
    await send('DELETE', path`/topics/${name}`, undefined, values.without_point ? {} : { require_point: true })
    location.hash = '#/topics'
    return `${name} was deleted`
  },
})

/** @param {string} name @param {'overview' | 'records'} open @param {boolean} exists */
export const topicHeading = (name, open, exists) => [
  heading(name, {
    parent: ['Topics', '#/topics'],
    actions: exists && [
      action('Add partitions', () => addPartitions(name)),
      action('Delete records', () => truncate(name), 'danger'),
      action('Delete topic', () => deleteTopic(name), 'danger'),
    ],
  }),
  exists &&
    h(
      'div.row',
      tabs('Topic', [
        ['Overview', path`#/topics/${name}`, open === 'overview'],
        ['Records', path`#/topics/${name}/records`, open === 'records'],
        ['History', link('/history', { topic: name }), false],
      ]),
    ),
]
