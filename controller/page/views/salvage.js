// `#/salvage`: the records that replicas saved before an election made them truncate.

import { list, path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { bytes, counted, moment, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { badge, card, empty, gaps, heading, loaded } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @param {Api.SalvageItem} item */
export function replayState({ replays = [] }) {
  const has = (/** @type {string} */ wanted) => replays.some(({ state }) => state === wanted)
  if (has('running')) return badge('info', 'Replaying')
  if (has('stopped')) return badge('bad', 'Replay stopped')
  return has('done') ? badge('good', 'Replayed') : badge('warn', 'Not replayed')
}

export default function salvage() {
  /** @type {import('../lib/source.js').Source<Api.List<Api.SalvageItem>>} */
  const all = watch(() => list('/salvage'), { everyMs: 10_000 })

  return () => [
    heading('Salvage', {
      about:
        'Acknowledged records that an election cut off. Brokers keep them for a while, so that you can replay them.',
    }),
    card(
      all.data ? counted(all.data.items.length, 'item') : 'Items',
      loaded(all, answer => [
        answer.items.length
          ? table('Salvaged items', answer.items, [
              {
                name: 'Partition',
                kind: 'wide',
                cell: ({ id, topic, partition }) => h('a', { href: path`#/salvage/${id}` }, `${topic}-${partition}`),
              },
              { name: 'State', cell: replayState },
              {
                name: 'Records',
                kind: 'number',
                sort: ({ records }) => records,
                cell: ({ records }) => number(records),
              },
              {
                name: 'Offsets',
                kind: 'number',
                cell: item => `${number(item.first_offset)} to ${number(item.end_offset - 1)}`,
              },
              { name: 'Size', kind: 'number', sort: item => item.bytes, cell: item => bytes(item.bytes) },
              {
                name: 'Saved',
                kind: 'number',
                sort: ({ created_at }) => created_at,
                cell: ({ created_at }) => moment(created_at),
              },
            ])
          : empty('No salvaged records to show', 'A broker saves them when its new leader lacks them.'),
        gaps(answer),
      ]),
    ),
  ]
}
