// Turns events into the lanes of a timeline.
//
// A lane starts with the state that its first event replaced. Without events, it has been as it is now since `known`
// began. No lane extends beyond `known`, the time that the events cover.

import { timeOf } from './event-log.js'

/** @import { Lane, Period } from '../drawings/timeline.js' */

const MOST_GROUPS = 6
const ISR_EVENTS = ['isr_shrunk', 'isr_expanded', 'isr_changed']

/**
 * Gives each state the time until the next one. `null` stands for a time without a state.
 * @template T
 * @param {Period} known
 * @param {T | null} first
 * @param {[at: number, state: T | null][]} changes
 * @returns {(T & Period)[]}
 */
function periods(known, first, changes) {
  /** @type {typeof changes} */
  const states = [[known.from, first], ...changes]
  return states.flatMap(([from, state], index) =>
    state ? [{ ...state, from, to: states[index + 1]?.[0] ?? known.to }] : [],
  )
}

/** @template {Period} T @param {T[]} all @param {Period} gap @returns {T[]} */
const without = (all, gap) =>
  all
    .flatMap(period => [
      { ...period, to: Math.min(period.to, gap.from) },
      { ...period, from: Math.max(period.from, gap.to) },
    ])
    .filter(({ from, to }) => from < to)

/** @param {Api.Event[]} events @param {Period} known @param {Api.Quorum} [quorum] @returns {Lane} */
export function controllerLane(events, known, quorum) {
  const changes = events.filter(({ type }) => type === 'controller_changed')
  const { previous_controller_id: before, controller_epoch: next } = changes[0]?.details ?? {}
  const [node, epoch] = changes.length ? [before, next - 1] : [quorum?.leader, quorum?.controller_epoch ?? 0]
  return {
    label: 'controller',
    role: 'controller',
    leaders: periods(
      known,
      node == null ? null : { node, epoch, cause: '' },
      changes.map(({ at_ms, cause, details }) => [
        at_ms,
        { node: details.controller_id, epoch: details.controller_epoch, cause },
      ]),
    ),
  }
}

/** @type {Record<string, Omit<import('../drawings/timeline.js').Condition, 'from' | 'to'> | null>} */
const CONDITION_AFTER = {
  broker_registered: { style: 'limited', text: 'starting' },
  broker_unfenced: { style: 'up', text: 'up' },
  controlled_shutdown_started: { style: 'limited', text: 'stopping' },
  broker_fenced: { style: 'fault', text: 'down' },
  broker_unregistered: null,
}

/** @param {Api.Event[]} events @param {Period} known @param {Api.PartitionMatrix} matrix @returns {Lane[]} */
export function brokerLanes(events, known, matrix) {
  const { broker_unfenced: up, broker_fenced: down } = CONDITION_AFTER
  const byBroker = Map.groupBy(
    events.filter(({ type }) => type in CONDITION_AFTER),
    ({ broker }) => Number(broker),
  )
  return [...new Set([...matrix.brokers, ...byBroker.keys()])]
    .sort((a, b) => a - b)
    .map(id => {
      const changes = byBroker.get(id) ?? []
      const { type, details } = changes[0] ?? {}
      const wasUp = type
        ? ['broker_fenced', 'controlled_shutdown_started'].includes(type)
        : !matrix.offline_brokers.includes(id)
      const isNew = type === 'broker_registered' && details.previous_broker_epoch === null
      return {
        label: `broker ${id}`,
        href: `#/brokers/${id}`,
        conditions: periods(
          known,
          isNew ? null : wasUp ? up : down,
          changes.map(({ at_ms, type, cause }) => [
            at_ms,
            CONDITION_AFTER[type] && { ...CONDITION_AFTER[type], cause },
          ]),
        ),
      }
    })
}

/** @param {Api.Event[]} events @param {Period} range @returns {Lane[]} */
export function groupLanes(events, range) {
  const rebalances = events.filter(event => event.type === 'group_rebalanced' && isWithin(timeOf(event), range))
  return [...Map.groupBy(rebalances, ({ details }) => String(details.group))]
    .slice(-MOST_GROUPS)
    .map(([group, found]) => ({
      label: group,
      href: `#/groups/${encodeURIComponent(group)}`,
      markers: found.map(event => ({
        at: timeOf(event),
        style: 'rebalance',
        text: `${event.message} (${event.cause})`,
      })),
    }))
}

/** @param {number} at @param {Period} range */
export const isWithin = (at, { from, to }) => at >= from && at <= to

/**
 * When the partition existed. If its topic was created several times, this is the last one to begin within `range`.
 * @param {Api.Event[]} topicEvents @param {number} partition @param {Period} known @param {Period} range
 */
function lifetime(topicEvents, partition, known, range) {
  let { from } = known
  for (const { type, at_ms, details } of topicEvents) {
    const first = details.previous_partitions ?? 0
    const isBirth = type !== 'topic_deleted' && partition >= first && partition < details.partitions
    if (isBirth) from = at_ms
    const isRecreated = (/** @type {Api.Event} */ later) => later.at_ms > at_ms && later.at_ms <= range.to
    if (type === 'topic_deleted' && !topicEvents.some(isRecreated)) return { from, to: at_ms, isDeleted: true }
  }
  return { from, to: known.to, isDeleted: false }
}

/** @typedef {{name: string, partition: number, events: Api.Event[], now?: Api.MatrixTopic, index: number}} Candidate */

/** @param {Candidate} candidate @param {ReturnType<typeof lifetime>} life @returns {Lane} */
function partitionLane({ name, partition, events, now, index }, life) {
  const current = life.isDeleted ? undefined : now
  const ofType = (/** @type {string[]} */ types) =>
    events.filter(({ type, at_ms }) => types.includes(type) && isWithin(at_ms, life))
  const [elections, isrChanges] = [ofType(['leader_changed']), ofType(ISR_EVENTS)]
  const before = elections[0]?.details
  const firstLeader = before
    ? { node: before.previous_leader, epoch: before.previous_leader_epoch, cause: '' }
    : current && { node: current.leaders[index], epoch: current.leader_epochs[index], cause: '' }
  // The matrix has no ISR for a partition without a leader. Its only member was the last leader.
  const lastLeader = before ? [before.previous_leader ?? before.leader] : []
  /** @type {number[] | undefined} */
  const firstIsr =
    isrChanges[0]?.details.previous_isr ?? (current?.leaders[index] === null ? lastLeader : current?.isr[index])
  const replicas = current?.replicas[index].length ?? firstIsr?.length ?? 1
  const leaders = periods(
    life,
    firstLeader ?? null,
    elections.map(({ at_ms, cause, details }) => [at_ms, { node: details.leader, epoch: details.leader_epoch, cause }]),
  )
  const inSync = periods(
    life,
    firstIsr ? { isr: firstIsr, replicas, cause: '' } : null,
    isrChanges.map(({ at_ms, cause, details }) => [at_ms, { isr: details.isr, replicas, cause }]),
  )
  return {
    label: `${name}-${partition}`,
    split: [name, `partition ${partition}`],
    href: `#/topics/${name}/partitions/${partition}`,
    leaders,
    // The ISR may keep its last members, but without a leader there is nothing to be in sync with.
    inSync: leaders.filter(({ node }) => node === null).reduce(without, inSync),
    markers: ofType(['unclean_election']).map(({ at_ms }) => ({
      at: at_ms,
      style: 'unclean',
      text: 'unclean election',
    })),
  }
}

/**
 * Returns at most `limit` lanes, preferring the partitions where most happened, and how many there could be.
 * The busiest topic gets a quarter of them in any case.
 * Internal topics appear only if `topic` names one.
 * @param {Api.Event[]} events
 * @param {Period} known
 * @param {Api.PartitionMatrix} matrix
 * @param {Period & {topic: string, limit: number, busiest?: string[]}} choice
 */
export function partitionLanes(events, known, matrix, choice) {
  const internal = new Set(matrix.topics.filter(({ internal }) => internal).map(({ name }) => name))
  const isWanted = (/** @type {string} */ name) => (choice.topic ? name === choice.topic : !internal.has(name))
  /** @type {Map<string, Candidate>} */
  const candidates = new Map()
  for (const now of matrix.topics.filter(({ name }) => isWanted(name))) {
    now.partitions.forEach((partition, index) =>
      candidates.set(`${now.name} ${partition}`, { name: now.name, partition, events: [], now, index }),
    )
  }
  for (const event of events) {
    const { topic: name, partition } = event
    if (name == null || partition == null || !isWanted(name)) continue
    const candidate = candidates.get(`${name} ${partition}`) ?? { name, partition, events: [], index: -1 }
    candidate.events.push(event)
    candidates.set(`${name} ${partition}`, candidate)
  }
  const topicEvents = Map.groupBy(
    events.filter(({ type }) => ['topic_created', 'topic_deleted', 'partitions_added'].includes(type)),
    ({ topic }) => topic,
  )
  const interest = (/** @type {Candidate} */ { events }) =>
    events.reduce(
      (most, { type, at_ms }) =>
        Math.max(most, isWithin(at_ms, choice) ? 2 + ['leader_changed', 'unclean_election'].indexOf(type) : 0),
      0,
    )
  const alive = [...candidates.values()]
    .map(one => ({
      one,
      rank: interest(one),
      life: lifetime(topicEvents.get(one.name) ?? [], one.partition, known, choice),
    }))
    .filter(({ life }) => life.from < choice.to && life.to > choice.from)
  const byTopic = Map.groupBy(
    alive.toSorted((a, b) => b.rank - a.rank),
    ({ one }) => one.name,
  )
  const busiest = (choice.busiest ?? []).filter(name => byTopic.has(name))
  // Among equals, topics take turns, so that one with many partitions does not fill all lanes.
  const lanes = [...new Set([...busiest, ...byTopic.keys()])]
    .flatMap(name =>
      (byTopic.get(name) ?? []).map((entry, turn) => ({
        ...entry,
        turn,
        isReserved: name === busiest[0] && turn < choice.limit / 4,
      })),
    )
    .sort((a, b) => Number(b.isReserved) - Number(a.isReserved) || b.rank - a.rank || a.turn - b.turn)
    .slice(0, choice.limit)
    .sort(({ one: a }, { one: b }) => a.name.localeCompare(b.name) || a.partition - b.partition)
    .map(({ one, life }) => partitionLane(one, life))
  return { lanes, total: alive.length }
}
