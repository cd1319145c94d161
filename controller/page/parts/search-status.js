// How far a record search or a live tail has come, and what it has left out.

import { h } from '../lib/dom.js'
import { bytes, counted, number, sentence } from '../lib/format.js'
import { MAX_ROWS } from '../lib/record-search.js'
import { notice, prose } from './panel.js'

/** @import { RecordSearch } from '../lib/record-search.js' */

/** @param {number[]} indexes */
const partitions = indexes => `partition${indexes.length > 1 ? 's' : ''} ${indexes.join(', ')}`

/**
 * The reasons for which a matching record may be absent from the part that was read.
 * @param {RecordSearch} search
 */
export function omissions({ missing, totals, undecodedReason, query }) {
  const { skipped_batches: skipped, omitted_archived_offsets: archived, undecoded_records: undecoded } = totals
  const unread = [...missing.keys()].filter(index => missing.get(index))
  return [
    unread.length > 0 && `Could not read ${partitions(unread)}.`,
    archived > 0 && `Left out because the archive could not be read: ${counted(archived, 'offset')}.`,
    skipped > 0 && `Batches left out because they are damaged or too large: ${number(skipped)}.`,
    undecoded > 0 &&
      `Searched only as raw bytes: ${counted(undecoded, 'record')}. ${undecodedReason && sentence(undecodedReason)}`,
    query.page_token && 'This link starts at a later page. Select Search to start at the first.',
  ].filter(Boolean)
}

/** @param {RecordSearch} search */
export function searchNotes(search) {
  const { problem, isRunning, isTail, missing, dropped } = search
  const late = [...missing.keys()].filter(index => !missing.get(index))
  return [
    h(
      'div',
      { role: 'status' },
      problem && notice('bad', prose(problem.message), isRunning && ' The page keeps trying.'),
    ),
    omissions(search).map(text => notice('warn', text)),
    late.length > 0 &&
      notice(
        'info',
        `Records of ${partitions(late)} were read late, and may be out of order${isTail ? ' or absent' : ''}.`,
      ),
    dropped > 0 &&
      notice('info', `The list keeps ${MAX_ROWS} rows, and has dropped ${counted(dropped, 'earlier row')}.`),
  ]
}

/**
 * One button both stops and starts, so that it keeps the focus.
 * @param {RecordSearch} search
 * @param {string} stop
 * @param {string} start
 */
export const runButton = (search, stop, start) =>
  !search.isFinished &&
  h('button', { onclick: () => (search.isRunning ? search.stop() : search.start()) }, search.isRunning ? stop : start)

/** @param {RecordSearch} search */
export function searchStatus(search) {
  const { isRunning, isFinished, found, remaining, at, totals } = search
  const ending = omissions(search).length ? 'Finished with gaps.' : 'Finished.'
  return h(
    'div.search-status.row',
    h(
      'p',
      h('strong', { role: 'status' }, isRunning ? 'Searching…' : isFinished ? ending : 'Stopped early.'),
      at > 0 &&
        ` Found ${number(found)} in ${counted(totals.scanned_records, 'record')} (${bytes(totals.scanned_bytes)}).`,
      at > 0 && !isFinished && ` Not searched yet: ${counted(remaining, 'offset')}.`,
    ),
    isRunning &&
      h('progress', {
        'aria-label': 'Searched so far',
        value: totals.scanned_records / (totals.scanned_records + remaining || 1),
      }),
    runButton(search, 'Stop', 'Continue'),
  )
}

/** @param {RecordSearch} search */
export function tailState({ isRunning, isFinished, isOverdue, problem, remaining, at }) {
  if (problem || isFinished || (isRunning && isOverdue)) return 'Interrupted'
  if (!isRunning) return 'Paused'
  return !at ? 'Starting' : remaining ? 'Behind' : 'Live'
}

/** @param {RecordSearch} search @param {() => void} restart */
export function tailStatus(search, restart) {
  const state = tailState(search)
  const about = {
    Starting: '',
    Live: 'New records appear at the top. Only the latest of the earlier ones were read.',
    Behind: `Not read yet: ${counted(search.remaining, 'newer offset')}.`,
    Paused: 'It resumes where it stopped.',
    Interrupted: 'New records do not appear.',
  }
  return h(
    'div.search-status.row',
    h('p', h('strong', { role: 'status' }, `${state}.`), ` ${about[state]}`),
    ['Behind', 'Interrupted'].includes(state) && h('button', { onclick: restart }, 'Skip to newest'),
    runButton(search, 'Pause', 'Resume'),
  )
}
