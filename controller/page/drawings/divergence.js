// The two histories of a partition after an unclean election: the one that was kept, and the one that was cut off.

import { h } from '../lib/dom.js'
import { counted, number } from '../lib/format.js'
import { box, canvas, fitted, nodeColour, text } from './canvas.js'

const [BAR, KEPT, SHARED, CUT] = [26, 22, 56, 90]

/** @param {Api.UncleanElection} election @param {number} width */
export function drawDivergence(election, width) {
  const { diverged_offset: diverged, lost_end_offset: lostEnd, lost_records: lost, lost_epoch: lostEpoch } = election
  const fork = Math.max(76, Math.round(width * 0.24))
  const branch = fork + (width < 480 ? 20 : 48)
  const room = width - branch - 1
  const curve = (/** @type {number} */ y) =>
    h('path.branch', {
      d: `M${fork} ${SHARED + BAR / 2}C${branch} ${SHARED + BAR / 2} ${fork} ${y + BAR / 2} ${branch} ${y + BAR / 2}`,
    })
  const holders = `broker${election.lost_replicas.length === 1 ? '' : 's'} ${election.lost_replicas.join(', ')}`
  const unknown = election.awaited_replicas.length ? 'Unknown until a replica returns' : 'Nothing was cut off'
  return canvas(
    `The two histories of ${election.topic}-${election.partition}`,
    width,
    CUT + BAR + 24,
    box('isr-full', 0, SHARED, fork, BAR),
    text('ink', 8, SHARED + 17, 'Shared'),
    diverged != null && text('', 0, SHARED + BAR + 16, `below ${number(diverged)}`),
    curve(KEPT),
    curve(CUT),
    text('', branch, KEPT - 8, diverged == null ? 'Kept' : `Kept, from offset ${number(diverged)}`),
    box(nodeColour(election.leader), branch, KEPT, room, BAR),
    text('inner', branch + 8, KEPT + 17, `broker ${election.leader} · epoch ${election.leader_epoch}`),
    text(lost ? 'alarm' : '', branch, CUT - 8, lost ? `Cut off: ${counted(lost, 'record')}` : unknown),
    box(lost ? 'leaderless' : 'unknown', branch, CUT, room, BAR),
    text(
      'ink halo strong',
      branch + 8,
      CUT + 17,
      fitted(holders + (lostEpoch == null ? '' : ` · epoch ${lostEpoch}`), room),
    ),
    lostEnd != null && text('', branch, CUT + BAR + 16, `offsets ${number(diverged)} to ${number(lostEnd - 1)}`),
  )
}
