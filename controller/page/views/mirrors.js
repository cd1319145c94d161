// `#/mirrors`: the clusters that topics are copied from, and how far behind each copy is.

import { get } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { counted, duration, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { action } from '../parts/dialog.js'
import { createMirror } from '../parts/mirror-changes.js'
import { mirrorLink, mirrorState } from '../parts/mirror-state.js'
import { badge, card, empty, heading, loaded } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @param {Api.Mirror[]} items */
const mirrorTable = items =>
  table('Mirrors', items, [
    { name: 'Mirror', cell: ({ name }) => mirrorLink(name) },
    {
      name: 'State',
      cell: mirror =>
        h(
          'span.row',
          mirrorState(mirror),
          mirror.problems.length > 0 && badge('bad', counted(mirror.problems.length, 'problem')),
        ),
    },
    { name: 'Source', kind: 'wide', cell: ({ addresses }) => addresses.join(', ') },
    { name: 'Topics', kind: 'number', cell: ({ topic_count }) => number(topic_count) },
    { name: 'Partitions', kind: 'number', cell: ({ partition_count }) => number(partition_count) },
    { name: 'Records behind', kind: 'number', cell: ({ lag_records }) => number(lag_records) },
    { name: 'Behind by', kind: 'number', cell: ({ lag_ms }) => duration(lag_ms) },
  ])

export default function mirrors() {
  /** @type {import('../lib/source.js').Source<Api.List<Api.Mirror>>} */
  const all = watch(() => get('/mirrors'))

  return () => [
    heading('Mirrors', {
      about: "A mirror copies topics and groups' offsets from another cluster, and keeps every offset.",
      actions: action('Create mirror', createMirror, 'primary'),
    }),
    card(
      all.data ? counted(all.data.items.length, 'mirror') : 'Mirrors',
      loaded(all, ({ items }) =>
        items.length
          ? mirrorTable(items)
          : empty('No mirrors to show', 'Create one to move in from Kafka, or to keep a second site.'),
      ),
    ),
  ]
}
