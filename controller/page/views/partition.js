// `#/topics/NAME/partitions/N`: who leads a partition, since when and why, and who led it before.

import { get, list, path, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { MINUTE, UNKNOWN, duration, moment, number, plainCause, sentence, words } from '../lib/format.js'
import { link } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { brokerLink } from '../parts/cells.js'
import { action } from '../parts/dialog.js'
import { badge, card, gaps, heading, loaded, notice, tiles } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @import { Source } from '../lib/source.js' */

/** @type {Record<string, import('../parts/panel.js').Tone>} */
const REPLICA_TONES = { leader: 'good', in_sync: 'good', out_of_sync: 'warn', offline: 'bad' }

/** @param {string} topic @param {Api.Partition} partition @returns {import('../parts/dialog.js').Change} */
function election(topic, { partition, leader, replicas, unclean_heir }) {
  const isUnclean = leader === null
  return {
    title: isUnclean ? 'Force an unclean election' : 'Elect the preferred leader',
    verb: 'Elect',
    about: isUnclean
      ? `Broker ${unclean_heir} may lack acknowledged records. If it leads, the other replicas must cut those off.`
      : `Broker ${replicas[0]} takes over from broker ${leader}. No records are lost.`,
    typed: isUnclean ? topic : undefined,
    async run() {
      const kind = isUnclean ? { type: 'unclean', confirm: topic } : { type: 'preferred' }
      const [outcome] = (await send('POST', '/elections', { ...kind, partitions: [{ topic, partition }] })).items
      return sentence(outcome.loss?.summary ?? outcome.message ?? `Broker ${outcome.leader} leads`)
    },
  }
}

/** @param {string} topic @param {Api.Epoch[]} epochs */
const epochTable = (topic, epochs) =>
  table('Leader epochs', epochs.toReversed(), [
    { name: 'Epoch', kind: 'number', cell: ({ epoch }) => epoch },
    {
      name: 'Leader',
      cell: ({ leader, since_ms }) =>
        leader !== null ? `Broker ${leader}` : since_ms ? badge('bad', 'None') : UNKNOWN,
    },
    {
      name: 'Since',
      cell: ({ since_ms: at }) =>
        at
          ? h('a', { href: link('/history', { topic, from: at - MINUTE / 2, to: at + MINUTE / 2 }) }, moment(at, true))
          : UNKNOWN,
    },
    {
      name: 'Why',
      kind: 'wide',
      cell: ({ cause, unclean }) => [unclean && badge('bad', 'Unclean'), ' ', cause ? plainCause(cause) : UNKNOWN],
    },
    { name: 'Start offset', kind: 'number', cell: ({ start_offset }) => number(start_offset) },
    { name: 'End offset', kind: 'number', cell: ({ end_offset }) => number(end_offset) },
  ])

/** @param {Api.Partition} partition */
const replicaTable = ({ replica_states, replicas }) =>
  table('Replicas', replica_states, [
    {
      name: 'Replica',
      cell: ({ broker }) => [brokerLink(broker), broker === replicas[0] && h('span.quiet', ' preferred')],
    },
    { name: 'State', kind: 'wide', cell: ({ state }) => badge(REPLICA_TONES[state], words(state)) },
    { name: 'End offset', kind: 'number', cell: ({ leo }) => number(leo) },
    { name: 'Records behind', kind: 'number', cell: ({ lag }) => number(lag) },
    {
      name: 'Last caught up',
      kind: 'number',
      cell: ({ caught_up_ms_ago: ms }) => (ms === null ? UNKNOWN : `${duration(ms)} ago`),
    },
  ])

/** @param {string} topic @param {string} index */
export default function partition(topic, index) {
  const route = path`/topics/${topic}/partitions/${index}`
  /** @type {Source<Api.PartitionDetail>} */
  const detail = watch(() => get(route))
  /** @type {Source<Api.List<Api.Epoch>>} */
  const epochs = watch(() => list(`${route}/epochs`))

  return () => {
    const { data } = detail
    const mayElect = data && (data.leader === null ? data.unclean_heir !== undefined : data.leader !== data.replicas[0])
    const top = heading(`${topic}-${index}`, {
      parent: [topic, path`#/topics/${topic}`],
      actions: data && [
        h('a.button', { href: link(path`/topics/${topic}/records`, { partition: index }) }, 'Records'),
        mayElect &&
          (data.leader === null
            ? action('Force an election', () => election(topic, data), 'danger')
            : action('Elect preferred leader', () => election(topic, data))),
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
    const { since_ms, cause } = epochs.data?.items.find(({ epoch }) => epoch === data.leader_epoch) ?? {}
    const who = data.leader === null ? 'There has been no leader' : `Broker ${data.leader} has led`
    return [
      top,
      notice(
        data.leader === null ? 'bad' : 'info',
        h('strong', `${who} since ${since_ms ? moment(since_ms) : `epoch ${data.leader_epoch} began`}. `),
        cause && sentence(plainCause(cause)),
      ),
      data.waived_rack &&
        notice(
          'warn',
          h('strong', `Rack ${data.waived_rack} is given up. `),
          'Until a replica there is in sync again, records are acknowledged in the remaining racks only.',
        ),
      tiles([
        ['Leader epoch', data.leader_epoch],
        ['In sync', data.leader === null ? 0 : data.isr.length, `of ${data.replicas.length}`],
        ['Start offset', number(data.log_start_offset)],
        ['Last stable offset', number(data.last_stable_offset)],
        ['High watermark', number(data.high_watermark)],
      ]),
      card('Replicas', replicaTable(data), gaps(data)),
      card(
        'Leader epochs',
        loaded(epochs, ({ items }) => epochTable(topic, items)),
      ),
    ]
  }
}
