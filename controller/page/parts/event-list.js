// The events of a time range, newest first. What one decision did to many partitions takes one row.

import { h } from '../lib/dom.js'
import { timeOf } from '../lib/event-log.js'
import { moment, number } from '../lib/format.js'
import { isWithin } from '../lib/lanes.js'
import { chosen } from '../lib/route.js'
import { search, searched } from './fields.js'
import { badge, card, empty } from './panel.js'
import { table } from './table.js'

/** @param {Api.Event[]} events @param {import('../drawings/timeline.js').Period} range */
export function eventsCard(events, range) {
  const topic = chosen('topic')
  const inRange = events.filter(event => isWithin(timeOf(event), range) && (!topic || (event.topic ?? topic) === topic))
  const found = searched(inRange, ({ type, message, cause }) => `${type} ${message} ${cause}`)
  const alike = Map.groupBy(found, ({ id, partition, metadata_offset, type, cause }) =>
    partition === null || chosen('q') ? id : `${metadata_offset} ${type} ${cause}`,
  )
  // A row shows an event of the user's own topics if it has one.
  const rows = [...alike.values()]
    .reverse()
    .map(all => ({ ...(all.find(({ topic }) => !topic?.startsWith('__')) ?? all[0]), others: all.length - 1 }))
    .sort((a, b) => timeOf(b) - timeOf(a))
  return card(
    {
      title: 'Events',
      about: `${number(found.length)} in this range. A search lists similar ones separately.`,
      actions: search('Find an event'),
    },
    rows.length
      ? table('Events', rows, [
          { name: 'Time', cell: event => moment(timeOf(event), true) },
          {
            name: 'Event',
            kind: 'wide',
            cell: ({ message, others }) => [
              h('span', { title: message }, message, ' '),
              others > 0 && badge(null, `${number(others)} similar`),
            ],
          },
          {
            name: 'Cause',
            kind: 'wide',
            cell: ({ cause, actor }) => h('span.quiet', { title: cause }, cause, actor && ` (${actor.principal})`),
          },
        ])
      : empty('No events to show', 'Choose a longer range to see earlier ones.'),
  )
}
