// The clients whose requests the brokers refuse. The cluster itself may be healthy meanwhile.

import { get, now } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { MINUTE, SECOND, counted, duration, moment, number, sentence } from '../lib/format.js'
import { link } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { topicLink } from './cells.js'
import { icon } from './icons.js'
import { badge, gaps } from './panel.js'

/** @typedef {{client: Api.ClientTotal, refusal: Api.ClientRefusal}} Refused */

const SHOWN = 5
/** The requests that only a producer sends. */
const WRITES = ['Produce', 'InitProducerId', 'AddPartitionsToTxn', 'EndTxn']
/** Advice for the errors that come without a message, or whose message does not name the fix. */
const ADVICE = new Map([
  ['MESSAGE_TOO_LARGE', "Send smaller batches, or raise the topic's max.message.bytes."],
  ['TOPIC_AUTHORIZATION_FAILED', 'No ACL allows this user the operation on the topic.'],
  ['GROUP_AUTHORIZATION_FAILED', 'No ACL allows this user the operation on the group.'],
  ['CLUSTER_AUTHORIZATION_FAILED', 'No ACL allows this user the operation.'],
  ['TRANSACTIONAL_ID_AUTHORIZATION_FAILED', 'No ACL allows this user its transactional id.'],
  ['SASL_AUTHENTICATION_FAILED', 'Check its user name, password and mechanism.'],
  ['UNSUPPORTED_VERSION', 'Use a client library, or a version setting, that fits.'],
])

/** @param {Api.ClientRefusal} refusal */
export const isOngoing = ({ at_ms }) => now() - at_ms < MINUTE

/** @param {Refused} refused */
const isOngoingWrite = ({ refusal }) => isOngoing(refusal) && WRITES.includes(refusal.request)

/** @param {Api.ClientTotal} client */
const clientLink = ({ client_id, principal }) =>
  h('a', { href: link('/clients', { client_id, user: principal }) }, client_id || 'A client without an id')

/** @param {Api.ClientRefusal} refusal */
function history({ count, since_ms, at_ms }) {
  const age = `${duration(Math.max(1, Math.round((now() - at_ms) / SECOND)) * SECOND)} ago`
  return count === 1 ? `Once, ${age}` : `${number(count)} times since ${moment(since_ms)}, last ${age}`
}

/** @param {Refused} refused */
const entry = ({ client, refusal }) =>
  h(
    'li',
    h(
      'div',
      h('b', 'Client'),
      h('h3', clientLink(client)),
      h('p.quiet', `${client.principal} from ${client.addresses.join(', ')}`),
    ),
    h(
      'p',
      h('b', 'Error'),
      h('code', refusal.error),
      ` in ${refusal.request}`,
      refusal.topic && [' of ', topicLink(refusal.topic)],
      h('br'),
      h('span.quiet', history(refusal)),
    ),
    (refusal.message || ADVICE.has(refusal.error)) &&
      h('p', h('b', 'Cause'), refusal.message && `${sentence(refusal.message)} `, ADVICE.get(refusal.error)),
  )

/** @param {Refused[]} rows */
const clientCount = rows => new Set(rows.map(({ client }) => client)).size

/** @param {Refused[]} rows */
function verdict(rows) {
  const [writes, ongoing] = [rows.filter(isOngoingWrite), rows.filter(({ refusal }) => isOngoing(refusal))]
  const isAboutWrites = writes.length > 0 && clientCount(writes) === clientCount(ongoing)
  const clients = counted(clientCount(ongoing.length ? ongoing : rows), 'client')
  /** @type {[import('./panel.js').Tone, string]} */
  const [tone, text] = ongoing.length
    ? ['bad', `${isAboutWrites ? 'Writes' : 'Requests'} of ${clients} are being refused`]
    : ['warn', `Requests of ${clients} were refused in the last 15 minutes`]
  return h('div.verdict', { class: tone }, icon(tone), h('div', h('h2', text)))
}

/**
 * Lists each refusal, the ongoing writes first.
 * @param {Api.ClientTotal[]} clients
 * @param {string} [topic]
 */
export function refusalsOf(clients, topic) {
  const rank = (/** @type {Refused} */ row) => Number(isOngoing(row.refusal)) + Number(isOngoingWrite(row))
  // A client's refusals arrive sorted by time. Sort them by name, so that ongoing refusals do not
  // keep swapping places.
  const byName = (/** @type {Api.ClientRefusal} */ a, /** @type {Api.ClientRefusal} */ b) =>
    `${a.topic} ${a.error}`.localeCompare(`${b.topic} ${b.error}`)
  return clients
    .flatMap(client => (client.usage?.refusals ?? []).toSorted(byName).map(refusal => ({ client, refusal })))
    .filter(({ refusal }) => !topic || refusal.topic === topic)
    .sort((a, b) => rank(b) - rank(a))
}

/** @param {Refused[]} rows @param {number} limit @param {import('../lib/dom.js').Child} [footer] */
export const refusalCard = (rows, limit, footer) =>
  rows.length > 0 &&
  h('section.card.health.refusals', verdict(rows), h('ul.reasons', rows.slice(0, limit).map(entry)), footer)

/**
 * Draws nothing for a user who may not list the clients.
 * @param {string} [topic]
 */
export function watchRefusals(topic) {
  /** @type {import('../lib/source.js').Source<Api.ConnectedClients>} */
  const source = watch(() => get('/clients', { refused: true }), { onEvents: false })
  const rows = () => refusalsOf(source.data?.totals ?? [], topic)

  function draw() {
    const all = rows()
    const more = h('a', { href: link('/clients', { show: 'refused', q: topic }) }, 'See all refused clients')
    return refusalCard(all, SHOWN, [
      all.length > SHOWN && h('p.footnote', `${number(all.length - SHOWN)} more. `, more),
      gaps(source.data ?? {}),
    ])
  }

  /** Returns the function that marks a topic whose writes are being refused. */
  function topicBadges() {
    const topics = new Set(rows().flatMap(row => (isOngoingWrite(row) ? row.refusal.topic : [])))
    return (/** @type {string} */ name) => topics.has(name) && badge('bad', 'Writes refused')
  }
  return { topicBadges, draw }
}
