// The dialogs that promote and fail over. The controller decides what blocks them, and what may be accepted.

import { path, send } from '../lib/api.js'
import { counted, duration, moment, number, words } from '../lib/format.js'
import { checkField, field, items, selectField } from './fields.js'
import { problemList } from './mirror-state.js'
import { notice, prose } from './panel.js'

/** @import { Change, Values } from './dialog.js' */
/** @typedef {Api.MirrorSwitchReport} Report */

/** @param {Api.Acl[]} acls */
const principals = (acls = []) => [...new Set(acls.map(({ principal }) => principal))]

/**
 * A checkbox is named after a list in the request and the item that it adds, as in `accept KEEPS_LESS`.
 * @param {Values} values
 * @param {string} list
 */
const checked = (values, list) =>
  Object.keys(values).flatMap(name => (name.startsWith(`${list} `) ? name.slice(list.length + 1) : []))

/** @param {Report} report @param {Values} values */
const choices = ({ acceptable = [], lost_write, narrowed_acls }, values) => [
  [...new Set([...acceptable, ...checked(values, 'accept')])]
    .sort()
    .map(code => checkField(`Accept: ${words(code)}`, `accept ${code}`)),
  principals(lost_write).map(name => checkField(`Restore Write for ${name}`, `restore_write ${name}`)),
  principals(narrowed_acls).map(name =>
    checkField(`Apply the source's wildcard and prefix ACLs of ${name} to this whole cluster`, `widen_acls ${name}`),
  ),
]

/** @param {Report} report */
const lockedOut = ({ lost_write = [] }) =>
  lost_write.length > 0 && `Write was lost since copying began by ${principals(lost_write).join(', ')}`

/** @param {Report} report */
const findings = report => [
  problemList(report.blockers),
  problemList(report.warnings ?? [], 'warn'),
  lockedOut(report) && notice('warn', lockedOut(report), '.'),
]

/** @param {Report} report */
function outcome(report) {
  const { blockers, complete, topics, groups = [] } = report
  if (blockers.length) throw new Error(`Nothing was changed: ${blockers[0].message}`)
  const opened = complete
    ? `Opened ${counted(topics.length, 'topic')} for writing`
    : 'Some partitions are still opening'
  const parts = [
    (topics.length || !groups.length) && opened,
    groups.length && `Switched ${counted(groups.length, 'group')}`,
    lockedOut(report),
  ]
  return parts.filter(Boolean).join('. ')
}

/** @param {Api.MirrorDetail} mirror @param {boolean} isSwitched */
export const topicNames = ({ mirrored_topics }, isSwitched) =>
  mirrored_topics.filter(({ switched_at_ms }) => (switched_at_ms !== null) === isSwitched).map(({ name }) => name)

/** @param {Api.MirrorDetail} mirror @param {Values} values */
const targetFields = (mirror, { groups }) => [
  selectField('Topic', 'topic', [['', groups ? 'None' : 'All, and take up no new ones'], ...topicNames(mirror, false)]),
  mirror.groups.length > 0 && field('Groups', 'groups', {}, 'Names of groups that move here ahead of their producers.'),
]

/** @param {Values} values @returns {Pick<Api.SwitchMirror, 'topics' | 'groups'>} */
const chosenTarget = ({ topic, groups }) => ({
  topics: topic ? [topic] : undefined,
  groups: groups ? items(groups) : undefined,
})

/**
 * The requests of one dialog. Its choices come from the latest dry run, and are dropped when the target changes.
 * @param {string} name
 * @param {'promote' | 'failover'} kind
 */
function switching(name, kind, target = chosenTarget) {
  /** @type {{key: string, report?: Report}} */
  let latest = { key: '' }
  const keyOf = (/** @type {Values} */ values) => JSON.stringify(target(values))
  /** @param {Values} values @param {Api.SwitchMirror} more @returns {Promise<Report>} */
  const request = (values, more) =>
    send('POST', path`/mirrors/${name}/${kind}`, { ...target(values), accept: checked(values, 'accept'), ...more })
  return {
    /** @param {Values} values */
    choices: values => latest.key === keyOf(values) && latest.report && choices(latest.report, values),
    /** @param {Values} values */
    async dryRun(values) {
      if (latest.key !== keyOf(values)) latest = { key: keyOf(values) }
      const asked = latest
      asked.report = await request(values, { dry_run: true })
      return asked.report
    },
    /** @param {Values} values */
    run: values =>
      request(values, {
        confirm: name,
        restore_write: checked(values, 'restore_write'),
        widen_acls: checked(values, 'widen_acls'),
      }).then(outcome),
  }
}

/** @param {Api.MirrorDetail} mirror @returns {Change} */
export function promote(mirror) {
  const { choices, dryRun, run } = switching(mirror.name, 'promote')
  return {
    title: `Promote ${mirror.name}`,
    verb: 'Promote',
    about:
      'First stop the producers and consumers that move. ' +
      'The topics open for writing, and what is written to the source afterwards does not arrive. ' +
      'This cannot be undone.',
    typed: mirror.name,
    fields: values => [targetFields(mirror, values), choices(values)],
    async preview(values) {
      const report = await dryRun(values)
      return [findings(report), report.blockers.length === 0 && notice('good', 'Nothing blocks the promotion.')]
    },
    run,
  }
}

/** @param {Api.Mirror} mirror @param {number?} [offsetsAge] */
const losses = ({ source_reached_at_ms: reached, lag_records: records, lag_ms: ms }, offsetsAge) =>
  notice(
    'warn',
    reached !== null && `The source last answered at ${moment(reached)}. `,
    records === null ? 'The lag is unknown.' : `The last known lag is ${number(records)} records, or ${duration(ms)}.`,
    offsetsAge != null && ` Groups' offsets are up to ${duration(offsetsAge)} old.`,
  )

/** @param {Api.MirrorDetail} mirror @returns {Change} */
export function failOver(mirror) {
  const { choices, dryRun, run } = switching(mirror.name, 'failover')
  return {
    title: `Fail over ${mirror.name}`,
    verb: 'Fail over',
    about:
      'This is for a source that is gone. The topics open for writing without the records that have not arrived, ' +
      'and open transactions are aborted. This cannot be undone.',
    typed: mirror.name,
    fields: values => [targetFields(mirror, values), choices(values)],
    // Nothing blocks a failover, not even a dry run that fails.
    preview: values =>
      dryRun(values).then(
        report => [losses(mirror, report.offsets_age_ms), findings(report)],
        error => [losses(mirror), notice('warn', prose(error.message))],
      ),
    run,
  }
}

/**
 * Repeats the switch of the topics that are open already, which changes only their ACLs.
 * @param {Api.MirrorDetail} mirror
 * @returns {Change}
 */
export function restoreAccess(mirror) {
  const hasEnded = !['following', 'paused'].includes(mirror.state)
  const { choices, dryRun, run } = switching(mirror.name, 'promote', () =>
    hasEnded ? {} : { topics: topicNames(mirror, true) },
  )
  return {
    title: `Restore access to the topics of ${mirror.name}`,
    verb: 'Restore',
    typed: mirror.name,
    fields: choices,
    async preview(values) {
      const report = await dryRun(values)
      return [findings(report), !lockedOut(report) && notice('good', 'No principal has lost Write.')]
    },
    run,
  }
}
