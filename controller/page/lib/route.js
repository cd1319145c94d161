// The address after `#`. It holds the view and all of its choices, so every address is a permalink.

import { queryString } from './api.js'

export function currentRoute() {
  const [, route, query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash) ?? []
  return { route: route || '/', query: new URLSearchParams(query) }
}

/** @param {string} route @param {import('./api.js').Query} [query] */
export const link = (route, query = {}) => `#${route}${queryString(query)}`

/**
 * The current address with some parameters changed.
 * @param {import('./api.js').Query} changes
 */
export function linkWith(changes) {
  const { route, query } = currentRoute()
  return link(route, { ...Object.fromEntries(query), ...changes })
}

/**
 * Changes parameters without adding to the browser's history.
 * @param {import('./api.js').Query} changes
 */
export const choose = changes => location.replace(linkWith(changes))

/** @param {string} name */
export const chosen = name => currentRoute().query.get(name) ?? ''

/**
 * Returns `null` unless the parameter is an integer.
 * @param {string} name
 */
export const chosenNumber = name => (/^-?\d{1,16}$/.test(chosen(name)) ? Number(chosen(name)) : null)

/**
 * Returns the names that stand for each `*` of `pattern`, or `null` if `route` does not match.
 * @param {string} pattern
 * @param {string} route
 */
export function match(pattern, route) {
  const found = new RegExp(`^${pattern.replaceAll('*', '([^/]+)')}/?$`).exec(route)
  try {
    return found && found.slice(1).map(decodeURIComponent)
  } catch {
    return null
  }
}
