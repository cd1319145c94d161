// `#/topics/NAME/records`: the newest records, or those from an offset, from a time or with a key.
//
// Reads of records are audited and can scan much of a log, so they are repeated only on request.

import { get, path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { clock, counted, day } from '../lib/format.js'
import { chosen, chosenNumber, link, linkWith } from '../lib/route.js'
import { redraw, refresh, watch } from '../lib/screen.js'
import { field, selectField, valueOf, valuesOf } from '../parts/fields.js'
import { card, empty, loaded, notice } from '../parts/panel.js'
import { recordList } from '../parts/record-list.js'
import { topicHeading } from '../parts/topic-heading.js'

const SEARCHES = ['offset', 'timestamp', 'key']

const query = () => Object.fromEntries(['partition', 'page_token', ...SEARCHES].map(name => [name, chosen(name)]))

/** @param {string} by */
function searchField(by) {
  const at = chosenNumber('timestamp')
  if (by === 'offset') return field('Offset', by, { type: 'number', min: 0, required: true, value: chosen(by) })
  if (by === 'key') return field('Key', by, { required: true, value: chosen(by) })
  return (
    by === 'timestamp' &&
    field('Time', by, { type: 'datetime-local', step: 1, required: true, value: at && `${day(at)}T${clock(at)}` })
  )
}

/** @param {string} name */
export default function records(name) {
  const route = path`/topics/${name}/records`
  /** @type {import('../lib/source.js').Source<Api.TopicRecords>} */
  const page = watch(() => get(route, query()), {
    everyMs: Infinity,
    onEvents: false,
    key: () => JSON.stringify(query()),
  })
  let by = SEARCHES.find(chosen) ?? ''

  /** @param {SubmitEvent} event */
  function onsubmit(event) {
    event.preventDefault()
    const { partition, offset, timestamp, key } = valuesOf(/** @type {HTMLFormElement} */ (event.target))
    location.hash = link(route, { partition, offset, key, timestamp: timestamp && new Date(timestamp).getTime() })
    refresh()
  }

  /** @param {Event} event */
  function onchange(event) {
    by = valueOf(event)
    redraw()
  }

  const form = () =>
    h(
      'form.search',
      { onsubmit },
      selectField(
        'Show',
        'by',
        [
          ['', 'Newest'],
          ['offset', 'From an offset'],
          ['timestamp', 'From a time'],
          ['key', 'With a key'],
        ],
        { value: by, onchange },
      ),
      searchField(by),
      field('Partition', 'partition', {
        type: 'number',
        min: 0,
        placeholder: 'All',
        required: by === 'offset',
        value: chosen('partition'),
      }),
      h('button.primary', by ? 'Search' : 'Refresh'),
    )

  return () => [
    topicHeading(name, 'records', ![403, 404].includes(page.problem?.status ?? 0)),
    card(
      'Records',
      form(),
      loaded(page, ({ items, next_page_token, scanned_records, skipped_batches, missing_partitions = [] }) => [
        missing_partitions.length > 0 &&
          notice('warn', `These partitions could not be read: ${missing_partitions.join(', ')}.`),
        skipped_batches > 0 &&
          notice('warn', `Batches left out because they are damaged or too large: ${skipped_batches}.`),
        items.length
          ? recordList(items)
          : empty(
              next_page_token ? 'Nothing found so far' : 'No records found',
              `${counted(scanned_records, 'record')} searched.`,
            ),
        next_page_token &&
          h(
            'p.footnote',
            h(
              'a.button',
              { href: linkWith({ page_token: next_page_token }) },
              chosen('key') ? 'Search further' : 'Next page',
            ),
          ),
      ]),
    ),
  ]
}
