// Failovers and unclean elections, with what each of them cost.

import { drawDivergence } from '../drawings/divergence.js'
import { drawFailover } from '../drawings/failover.js'
import { path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { MINUTE, SECOND, UNKNOWN, counted, duration, moment, number, plainCause, sentence } from '../lib/format.js'
import { chosen, link } from '../lib/route.js'
import { partitionLink } from './cells.js'
import { exportButton, figure } from './figure.js'
import { badge, card, notice } from './panel.js'
import { table } from './table.js'

/** @typedef {{id: string, at: number, failover?: Api.Failover, election?: Api.UncleanElection}} Incident */

/**
 * Newest first.
 * @param {Api.Failover[]} failovers
 * @param {Api.UncleanElection[]} elections
 * @returns {Incident[]}
 */
export const incidentsOf = (failovers, elections) =>
  [
    ...elections.map(election => ({ id: `unclean-${election.id}`, at: election.at_ms, election })),
    ...failovers.map(failover => ({ id: `failover-${failover.id}`, at: failover.detected_ms, failover })),
  ].sort((a, b) => b.at - a.at)

/** @param {Api.Failover} failover */
export const pauseOf = ({ partitions: [{ pause }] }) => (pause ? [{ from: pause.from_ms, to: pause.to_ms }] : [])

/** @param {Api.Failover} failover */
const pauseLength = ({ pause_ms, partitions: [{ pause }] }) => duration(pause_ms) + (pause?.ongoing ? ' so far' : '')

/** @param {Api.Failover} failover */
function worstPause(failover) {
  const [{ topic, partition, pause }] = failover.partitions
  if (!pause) return ''
  const reason = pause.under_min_isr ? ', with too few replicas in sync' : ''
  return ` Writes paused longest in ${topic}-${partition}: ${pauseLength(failover)}${reason}.`
}

/** @param {Api.Failover} failover */
const failoverTitle = ({ broker, planned }) => (planned ? `Broker ${broker} handed over` : `Broker ${broker} failed`)

/** @param {Api.UncleanElection} election */
const electionTitle = ({ topic, partition }) => `Unclean election in ${topic}-${partition}`

/** @param {Incident} incident */
function lostRecords({ failover, election }) {
  if (!election) return failover?.unclean ? badge('warn', 'Unclean') : h('span.quiet', 'Clean election')
  const { lost_records: lost, awaited_replicas: awaited } = election
  if (lost) return badge('bad', `${awaited.length ? 'At least ' : ''}${number(lost)}`)
  return awaited.length ? badge('warn', 'Not known yet') : 'None'
}

/** @param {Incident} incident */
function zoomLink({ id, at, failover, election }) {
  const settled = Math.min(failover?.in_sync_ms ?? at + 10 * SECOND, at + MINUTE)
  const end = Math.max(settled, failover?.partitions[0].pause?.to_ms ?? at)
  const from = Math.min(failover?.last_write_ms ?? at, at) - (election ? 20 : 5) * SECOND
  return link('/history', { from, to: end + 5 * SECOND, topic: election?.topic ?? chosen('topic'), incident: id })
}

/** @param {Incident[]} incidents */
export const incidentTable = incidents =>
  table('Incidents', incidents, [
    { name: 'When', cell: incident => h('a', { href: zoomLink(incident) }, moment(incident.at)) },
    {
      name: 'What',
      cell: ({ failover, election }) => (failover ? failoverTitle(failover) : election && electionTitle(election)),
    },
    {
      name: 'Cause',
      kind: 'wide',
      cell: ({ failover, election }) => h('span.quiet', plainCause((failover ?? election)?.cause ?? '')),
    },
    { name: 'Partitions', kind: 'number', cell: ({ failover }) => number(failover?.partition_count ?? 1) },
    { name: 'Writes paused', kind: 'number', cell: ({ failover }) => (failover ? pauseLength(failover) : UNKNOWN) },
    {
      name: 'Worst partition',
      kind: 'wide',
      cell: ({ failover }) => (failover?.partitions[0].pause ? partitionLink(failover.partitions[0]) : UNKNOWN),
    },
    { name: 'Records cut off', kind: 'number', cell: lostRecords },
  ])

/** @param {Api.Failover} failover */
export const failoverCard = failover =>
  card(
    {
      title: `${failoverTitle(failover)} at ${moment(failover.detected_ms)}`,
      about: `${sentence(failover.cause)} It led ${counted(failover.partition_count, 'partition')}.${worstPause(failover)}`,
      actions: exportButton('failover'),
    },
    h(
      'div.body',
      figure('failover', width => drawFailover(failover, width)),
    ),
  )

/** @param {Api.UncleanElection} election */
export const electionCard = election =>
  card(
    {
      title: `${electionTitle(election)} at ${moment(election.at_ms)}`,
      about: sentence(plainCause(election.cause)),
      actions: exportButton('divergence'),
    },
    h(
      'div.body',
      figure('divergence', width => drawDivergence(election, width)),
    ),
    election.awaited_replicas.length > 0 &&
      notice('warn', `More may be cut off when these brokers return: ${election.awaited_replicas.join(', ')}.`),
    election.salvage_failed && notice('bad', 'A broker could not save the records that it cut off.'),
    election.salvage.map(id =>
      notice('info', 'The records were saved. ', h('a', { href: path`#/salvage/${id}` }, 'Inspect or replay them')),
    ),
  )
