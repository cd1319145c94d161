// `#/topics`: all topics with their state and size.

import { get, list, path, send } from '../lib/api.js'
import { bytes, counted, number } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { largest, meter, topicLink, topicState } from '../parts/cells.js'
import { action } from '../parts/dialog.js'
import { field, search, searched, toggle } from '../parts/fields.js'
import { badge, card, empty, gaps, heading, loaded } from '../parts/panel.js'
import { watchRefusals } from '../parts/refusals.js'
import { table } from '../parts/table.js'

/** @import { Source } from '../lib/source.js' */

/** @returns {import('../parts/dialog.js').Change} */
const create = () => ({
  title: 'Create a topic',
  verb: 'Create',
  fields: () => [
    field('Name', 'name', { required: true, maxlength: 249 }),
    field('Partitions', 'partitions', { type: 'number', min: 1, placeholder: 'Default' }),
    field('Replicas', 'replicas', { type: 'number', min: 1, placeholder: 'Default' }),
  ],
  async run({ name, partitions, replicas }) {
    await send('POST', '/topics', {
      name,
      partitions: Number(partitions) || null,
      replication_factor: Number(replicas) || null,
    })
    location.hash = path`#/topics/${name}`
    return `${name} was created`
  },
})

/** @param {Api.Topic} topic */
const topicName = ({ name, mirror }) => [topicLink(name), mirror && [' ', badge(null, 'Mirrored')]]

export default function topics() {
  /** @type {Source<Api.List<Api.Topic>>} */
  const all = watch(() => list('/topics'), { everyMs: 10_000 })
  /** @type {Source<Api.Sizes>} */
  const sizes = watch(() => get('/sizes'), { everyMs: 15_000, onEvents: false })
  const refusals = watchRefusals()

  return () => {
    const sizeByName = new Map(sizes.data?.topics.map(size => [size.name, size]))
    const onDisk = (/** @type {Api.Topic} */ { name }) => sizeByName.get(name)?.bytes
    const logSize = (/** @type {Api.Topic} */ { name }) => sizeByName.get(name)?.log_bytes
    const rows = searched(all.data?.items ?? [], ({ name }) => name).filter(
      ({ internal }) => !internal || chosen('internal'),
    )
    const most = largest(rows, onDisk)
    const refusalBadge = refusals.topicBadges()
    return [
      heading('Topics', { actions: action('Create topic', create, 'primary') }),
      card(
        {
          title: all.data ? counted(rows.length, 'topic') : 'Topics',
          actions: [toggle('Internal topics', 'internal'), search('Find a topic')],
        },
        loaded(all, answer => [
          rows.length
            ? table('Topics', rows, [
                { name: 'Topic', kind: 'wide', sort: ({ name }) => name, cell: topicName },
                {
                  name: 'State',
                  sort: topic => topic.leaderless + topic.under_replicated,
                  cell: topic => [topicState(topic), ' ', refusalBadge(topic.name)],
                },
                {
                  name: 'Partitions',
                  kind: 'number',
                  sort: ({ partitions }) => partitions,
                  cell: ({ partitions }) => number(partitions),
                },
                {
                  name: 'Replicas',
                  kind: 'number',
                  sort: topic => topic.replication_factor,
                  cell: topic => topic.replication_factor,
                },
                { name: 'Size', kind: 'number', sort: logSize, cell: topic => bytes(logSize(topic)) },
                {
                  name: 'With replicas',
                  kind: 'number',
                  sort: onDisk,
                  cell: topic => meter(onDisk(topic), most, bytes(onDisk(topic))),
                },
              ])
            : chosen('q')
              ? empty('No topic matches')
              : empty('No topics to show', 'Create one here, or with kuorum topics create.'),
          gaps({ ...sizes.data, filtered: answer.filtered }),
        ]),
      ),
    ]
  }
}
