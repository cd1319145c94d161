// `#/topics/NAME`: the refused clients, guarantee, sizes, partitions and settings of one topic.

import { get, list, path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, counted, moment, number, plainCause, words } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { brokerLink, groupColumns, largest, meter, topicState } from '../parts/cells.js'
import { mirrorLink } from '../parts/mirror-state.js'
import { badge, card, empty, gaps, loaded, notice, tiles } from '../parts/panel.js'
import { watchRefusals } from '../parts/refusals.js'
import { watchSettings } from '../parts/settings.js'
import { table } from '../parts/table.js'
import { watchThroughput } from '../parts/throughput.js'
import { topicHeading } from '../parts/topic-heading.js'

/** @import { Source } from '../lib/source.js' */

/** @param {Api.Partition} partition */
const replicaStates = ({ replica_states }) =>
  h(
    'span.row',
    replica_states.map(({ broker, state }) =>
      h(
        'span',
        { title: words(state) },
        state === 'offline'
          ? badge('bad', `${broker} offline`)
          : state === 'out_of_sync'
            ? badge('warn', `${broker} behind`)
            : badge(null, broker),
      ),
    ),
  )

/** @param {string} name @param {Api.Partition[]} partitions @param {Api.Event[]} events Newest first. */
function partitionTable(name, partitions, events) {
  const elections = new Map(events.toReversed().map(event => [event.partition, event]))
  const births = events.filter(({ partition }) => partition === null)
  /**
   * The event that began the current epoch, if it is still kept.
   * @param {Api.Partition} partition
   */
  function origin({ partition, leader_epoch }) {
    if (leader_epoch === 0) return births.find(({ details }) => partition >= (details.previous_partitions ?? 0))
    const election = elections.get(partition)
    return election?.details.leader_epoch === leader_epoch ? election : undefined
  }
  /** @param {Api.Partition} partition */
  function reason(partition) {
    const event = origin(partition)
    const previous = event?.details.previous_leader
    const after = previous == null ? '' : `after broker ${previous}: `
    const cause =
      partition.leader_epoch === 0 ? 'first leader of the partition' : event && after + plainCause(event.cause)
    return h('span.quiet', { title: cause }, cause ?? UNKNOWN)
  }
  return table('Partitions', partitions, [
    {
      name: 'Partition',
      cell: ({ partition }) =>
        h('a', { href: path`#/topics/${name}/partitions/${partition}` }, `Partition ${partition}`),
    },
    { name: 'Leader', cell: ({ leader }) => (leader === null ? badge('bad', 'None') : `Broker ${leader}`) },
    { name: 'Since', cell: partition => moment(origin(partition)?.at_ms) },
    { name: 'Why', kind: 'wide', cell: reason },
    { name: 'Epoch', kind: 'number', cell: ({ leader_epoch }) => leader_epoch },
    { name: 'Replicas', cell: replicaStates },
    { name: 'Start offset', kind: 'number', cell: ({ log_start_offset }) => number(log_start_offset) },
    { name: 'End offset', kind: 'number', cell: ({ high_watermark }) => number(high_watermark) },
  ])
}

/**
 * Offsets give only an upper bound, and none for a partition whose leader did not report.
 * @param {Api.Partition[]} partitions
 * @returns {[value: string, note?: string]}
 */
function recordCount(partitions) {
  const counts = partitions.flatMap(({ stale, log_start_offset: start, high_watermark: end }) =>
    stale || start == null || end == null ? [] : Math.max(0, end - start),
  )
  if (!counts.length) return [UNKNOWN]
  const total = counts.reduce((sum, count) => sum + count)
  const notes = [
    total > 0 && 'at most',
    counts.length < partitions.length && `in ${counts.length} of ${partitions.length} partitions`,
  ]
  return [number(total), notes.filter(Boolean).join(', ')]
}

/** @param {Source<Api.List<Api.Group>>} source */
const consumersCard = source =>
  card(
    { title: 'Consumers', about: 'Groups, and how far behind they are in this topic' },
    loaded(source, answer => [
      answer.items.length
        ? table('Consumers', answer.items, groupColumns(answer.items))
        : empty('No groups to show', 'Consumers without a group are not listed.'),
      gaps(answer),
    ]),
  )

/** @param {Source<Api.Sizes>} source */
const sizesCard = source =>
  card(
    'Size by broker',
    loaded(source, sizes => {
      const brokers = sizes.topics[0]?.brokers ?? []
      const most = largest(brokers, size => size.bytes)
      return [
        brokers.length
          ? table('Size by broker', brokers, [
              { name: 'Broker', kind: 'wide', cell: ({ id }) => brokerLink(id) },
              { name: 'On disk', kind: 'number', cell: size => meter(size.bytes, most, bytes(size.bytes)) },
            ])
          : empty('No sizes yet', 'Brokers report them every few seconds.'),
        gaps({ unreachable_brokers: sizes.unreachable_brokers }),
      ]
    }),
  )

/** @param {string} name */
export default function topic(name) {
  const route = path`/topics/${name}`
  /** @type {Source<Api.Topic>} */
  const summary = watch(() => get(route))
  /** @type {Source<Api.List<Api.Partition>>} */
  const partitions = watch(() => list(`${route}/partitions`))
  /** @type {Source<Api.EventPage>} */
  const events = watch(
    () => get('/events', { topic: name, type: 'leader_changed,topic_created,partitions_added', order: 'desc' }),
    { everyMs: 60_000 },
  )
  /** @type {Source<Api.Sizes>} */
  const sizes = watch(() => get('/sizes', { topic: name }), { everyMs: 15_000, onEvents: false })
  /** @type {Source<Api.List<Api.Group>>} */
  const consumers = watch(() => get('/lag', { topic: name }), { everyMs: 10_000, onEvents: false })
  const refusals = watchRefusals(name)
  const throughput = watchThroughput(name)
  const settings = watchSettings(`${route}/configs`, name)

  return () => {
    const { data } = summary
    if (!data)
      return [
        topicHeading(name, 'overview', false),
        h(
          'div.card',
          loaded(summary, () => null),
        ),
      ]
    const size = sizes.data?.topics[0]
    return [
      topicHeading(name, 'overview', true),
      refusals.draw(),
      data.mirror &&
        notice(
          'info',
          h('strong', 'Mirrored. '),
          'The records come from mirror ',
          mirrorLink(data.mirror),
          ', and producers are refused until the topic is promoted.',
        ),
      data.survives &&
        notice(
          'info',
          h('strong', 'Guarantee. '),
          'A record that was acknowledged with ',
          h('code', 'acks=all'),
          ` survives ${data.survives}.`,
        ),
      tiles([
        ['State', [topicState(data), refusals.topicBadges()(name)]],
        ['Partitions', number(data.partitions), `× ${counted(data.replication_factor, 'replica')}`],
        ['Records', ...recordCount(partitions.data?.items ?? [])],
        ['Size', bytes(size?.log_bytes), size && `${bytes(size.bytes)} with replicas`],
        throughput.writesTile(),
      ]),
      consumersCard(consumers),
      card(
        'Partitions',
        loaded(partitions, answer => [
          partitionTable(name, answer.items, events.data?.items ?? []),
          h(
            'p.footnote',
            'The record count is the sum of end minus start offsets. It includes transaction markers, aborted records and records that compaction removed.',
          ),
          gaps(answer),
        ]),
      ),
      h('div.columns', throughput.draw(), sizesCard(sizes)),
      settings(),
    ]
  }
}
