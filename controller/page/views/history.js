// `#/history`: what happened, on one time axis, and what each incident cost.

import { drawTimeline } from '../drawings/timeline.js'
import { get, now, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { EventLog, timeOf } from '../lib/event-log.js'
import { HOUR, counted, moment } from '../lib/format.js'
import { brokerLanes, controllerLane, groupLanes, isWithin, partitionLanes } from '../lib/lanes.js'
import { choose, chosen, chosenNumber } from '../lib/route.js'
import { remembered, screen, watch } from '../lib/screen.js'
import { action } from '../parts/dialog.js'
import { eventsCard } from '../parts/event-list.js'
import { field, valueOf } from '../parts/fields.js'
import { exportButton, figure } from '../parts/figure.js'
import { icon } from '../parts/icons.js'
import { electionCard, failoverCard, incidentTable, incidentsOf, pauseOf } from '../parts/incidents.js'
import { card, empty, gaps, heading, loaded } from '../parts/panel.js'
import { copyPermalink } from '../parts/shell.js'
import { chosenRange, noteClusterStart, rangeControls, rangeLink, zoomable } from '../parts/time-range.js'

/** @import { Source } from '../lib/source.js' */

const [FEWEST_LANES, MOST_LANES] = [8, 128]
const INCIDENTS = 100
/** Without new events, the list changes only by old ones leaving the range. */
const EVENTS_REDRAW_MS = 10_000
const RATE_POINTS = 300

/** @returns {import('../parts/dialog.js').Change} */
const annotate = () => ({
  title: 'Add an annotation',
  verb: 'Add',
  about: 'Everyone who may read the history sees it. It cannot be removed.',
  fields: () => [
    field('Text', 'text', { required: true, maxlength: 500, placeholder: 'Deployed billing 2.4' }),
    field('Time', 'at', { type: 'datetime-local', step: 1 }, 'Leave it empty for now.'),
  ],
  async run({ text, at }) {
    await send('POST', '/events/annotations', { text, at_ms: at ? new Date(at).getTime() : undefined })
    return 'The annotation was added'
  },
})

/** @returns {Promise<Omit<Api.Rates, 'brokers' | 'now_ms' | 'failed_writes'>>} */
async function loadRates() {
  const { from, to } = chosenRange()
  const [start, end] = [Math.max(from, now() - HOUR), Math.min(to, now())].map(Math.round)
  if (start >= end) return { from_ms: from, step_ms: 1, records_in: [], bytes_in: [], bytes_out: [] }
  return get('/rates', { from: start, to: end, step_ms: Math.ceil((end - start) / RATE_POINTS) })
}

/** @param {Api.PartitionMatrix} matrix */
function topicChoice({ topics }) {
  const names = new Set([chosen('topic'), ...topics.map(({ name }) => name)].filter(Boolean))
  const onchange = (/** @type {Event} */ event) => choose({ topic: valueOf(event) })
  return h(
    'select',
    { 'aria-label': 'Topic', value: chosen('topic'), onchange },
    h('option', { value: '' }, 'All topics'),
    [...names].map(name => h('option', { value: name }, name)),
  )
}

export default function history() {
  const eventLog = new EventLog()
  /** @type {Source<EventLog>} */
  const log = watch(() => eventLog.update(chosenRange().from))
  /** @type {Source<Api.PartitionMatrix>} */
  const matrix = watch(() => get('/partitions'), { everyMs: 60_000 })
  /** @type {Source<Api.Quorum>} */
  const quorum = watch(() => get('/quorum'), { everyMs: 60_000 })
  const rates = watch(loadRates, {
    everyMs: 2000,
    onEvents: false,
    key: () => ['from', 'to', 'last'].map(chosen).join(),
  })
  // A permalink must find its incident even after many later ones.
  const filter = () => ({ topic: chosen('topic'), until: chosenNumber('to'), page_size: INCIDENTS })
  const schedule = { key: () => JSON.stringify(filter()) }
  /** @type {Source<Api.List<Api.Failover>>} */
  const failovers = watch(() => get('/failovers', filter()), schedule)
  /** @type {Source<Api.List<Api.UncleanElection>>} */
  const elections = watch(() => get('/unclean-elections', filter()), schedule)
  const drawEvents = remembered(() => eventsCard(eventLog.events, chosenRange()))
  screen.permalink = () => rangeLink(chosenRange().from, chosenRange().to)

  /** @param {EventLog} log @param {Api.PartitionMatrix} partitions */
  function timeline({ events, knownFrom }, partitions) {
    const range = chosenRange()
    const known = { from: knownFrom, to: log.isStale ? now() - (Date.now() - log.at) : now() }
    const limit = Math.min(MOST_LANES, Math.max(FEWEST_LANES, chosenNumber('lanes') ?? 0))
    const { from_ms = range.from, step_ms = 1, records_in = [], busiest_topics: busiest } = rates.data ?? {}
    const choice = { ...range, topic: chosen('topic'), limit, busiest }
    const { lanes, total } = partitionLanes(events, known, partitions, choice)
    /** @type {import('../drawings/timeline.js').Timeline} */
    const picture = {
      ...range,
      rate: { label: 'Writes per second', from: from_ms, step: step_ms, values: records_in },
      pauses: (failovers.data?.items ?? []).flatMap(pauseOf).reverse(),
      notes: events
        .filter(({ type }) => type === 'annotation')
        .map(event => ({ at: timeOf(event), text: event.details.text }))
        .sort((a, b) => a.at - b.at),
      sections: [
        {
          title: 'Nodes',
          lanes: [controllerLane(events, known, quorum.data), ...brokerLanes(events, known, partitions)],
        },
        { title: 'Leaders and ISR', lanes },
        { title: 'Rebalances', lanes: groupLanes(events, range) },
      ],
    }
    const isLoading = eventLog.lacks(range.from)
    if (isLoading && !log.problem) log.expire()
    return [
      h('div.body', zoomable(figure('timeline', width => drawTimeline(picture, width)))),
      h(
        'p.footnote',
        'Drag across the picture to zoom in. ',
        isLoading
          ? 'Loading older events. '
          : knownFrom > range.from && `Events before ${moment(knownFrom)} are no longer kept. `,
        total > lanes.length &&
          `Showing ${lanes.length} of ${counted(total, 'partition')}, chosen by their events and traffic. `,
        total > lanes.length &&
          limit < MOST_LANES &&
          h('button.link', { onclick: () => choose({ lanes: 4 * limit }) }, 'Show more'),
      ),
      gaps(partitions),
    ]
  }

  return () => {
    if (!log.data)
      return [
        heading('History'),
        h(
          'div.card',
          loaded(log, () => null),
        ),
      ]
    if (log.data.knownFrom === -Infinity) noteClusterStart(log.data.events[0]?.at_ms ?? -Infinity)
    const range = chosenRange()
    const incidents = incidentsOf(failovers.data?.items ?? [], elections.data?.items ?? [])
    const inRange = incidents
      .filter(({ at }) => isWithin(at, range))
      .sort((a, b) => Number(b.id === chosen('incident')) - Number(a.id === chosen('incident')))
    const failover = inRange.find(({ failover }) => failover)?.failover
    const election = inRange.find(({ election }) => election)?.election
    const events = log.data
    return [
      heading('History', {
        about: `${moment(range.from)} to ${range.isLive ? 'now' : moment(range.to)}`,
        actions: [rangeControls(), action('Annotate', annotate)],
      }),
      card(
        {
          title: 'Timeline',
          actions: matrix.data && [
            topicChoice(matrix.data),
            h('button.plain', { onclick: copyPermalink }, icon('link'), 'Permalink'),
            exportButton('timeline'),
          ],
        },
        loaded(matrix, partitions => timeline(events, partitions)),
      ),
      (failover || election) &&
        h('div.columns', failover && failoverCard(failover), election && electionCard(election)),
      card(
        { title: 'Incidents', about: 'Failovers and unclean elections, including those before this range' },
        loaded(failovers, () =>
          loaded(elections, () =>
            incidents.length
              ? incidentTable(incidents)
              : empty(
                  'No incidents on record',
                  'When a broker fails, its failover appears here with the time that each step took.',
                ),
          ),
        ),
      ),
      drawEvents(eventLog.events.length, Math.floor(range.to / EVENTS_REDRAW_MS)),
    ]
  }
}
