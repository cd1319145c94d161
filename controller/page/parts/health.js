// The cluster's health in words, with the cause and the fix of each problem.

import { h } from '../lib/dom.js'
import { counted, number, words } from '../lib/format.js'
import { icon } from './icons.js'
import { loaded, notice, prose } from './panel.js'

const SAMPLES = 5

/**
 * Such names get the whole width, below the cause and the fix.
 * @param {Api.HealthReason} reason
 */
const hasLongNames = ({ sample }) => sample.some(name => name.length > 48)

/** @param {{count: number, sample: string[]}} affected */
const sample = ({ count, sample }) =>
  sample.length > 0 &&
  h(
    'p.sample',
    sample.slice(0, SAMPLES).map(name => h('code', name)),
    count > SAMPLES && sample.length >= SAMPLES && ` and ${number(count - SAMPLES)} more`,
  )

/** @param {Api.HealthReason[]} reasons */
export const reasonList = reasons =>
  h(
    'ul.reasons',
    reasons.map(reason =>
      h(
        'li',
        { class: reason.caused_by && 'consequence' },
        h(
          'div',
          reason.caused_by && h('b', `Follows from: ${words(reason.caused_by).toLowerCase()}`),
          reason.fault === 'application' && h('b', 'In an application'),
          h('h3', words(reason.code), h('span.count', number(reason.count))),
          !hasLongNames(reason) && sample(reason),
        ),
        h('p', h('b', 'Cause'), prose(reason.cause)),
        h('p', h('b', 'Fix'), prose(reason.cure)),
        hasLongNames(reason) && sample(reason),
      ),
    ),
  )

/**
 * Shown outside the collapsed notes, because whoever replaces a disk is waiting for the copy.
 * @param {{sample: string[]}} note
 */
const copyProgress = note => notice('info', `Copying: ${note.sample.join('; ')}`)

/** @param {import('../lib/source.js').Source<Api.Health>} source */
export const healthCard = source =>
  h(
    'section.card.health',
    loaded(source, ({ healthy, reasons, notes = [] }) => {
      const causes = new Set(reasons.map(reason => reason.caused_by ?? reason.code))
      const verdict = healthy ? 'The cluster is healthy' : `The cluster has ${counted(causes.size, 'problem')}`
      // An old answer must not pass for the present state.
      const tone = source.isStale ? 'warn' : healthy ? 'good' : 'bad'
      return [
        h(
          'div.verdict',
          { class: tone },
          icon(tone),
          h(
            'div',
            h('h2', source.isStale ? 'Health is unknown' : verdict),
            source.isStale
              ? h('p.quiet', `Last known: ${verdict.toLowerCase()}.`)
              : healthy &&
                  h('p.quiet', 'Every node responds, and every partition has a leader and all its replicas in sync.'),
          ),
        ),
        reasons.length > 0 && reasonList(reasons),
        notes.filter(({ code }) => code === 'REPLICAS_COPYING').map(copyProgress),
        notes.length > 0 &&
          h(
            'details.notes',
            { class: notes.some(({ severity }) => severity === 'notice') && 'noticed' },
            h('summary', `${counted(notes.length, 'note')}: ${notes.map(({ code }) => words(code)).join(', ')}`),
            notes.map(note => h('div', h('h3', words(note.code)), h('p', prose(note.meaning)), sample(note))),
          ),
      ]
    }),
  )
