// Requests to the admin API of the controller that served the page.

const DEADLINE_MS = 30_000

/** A refusal by the API, or status 0 if there was no answer. */
export class Problem extends Error {
  /** @param {number} status @param {string} code @param {string} detail */
  constructor(status, code, detail) {
    super(detail)
    this.status = status
    this.code = code
  }

  /** Whether the request may succeed later without any change, so that older data is still worth showing. */
  get isOutage() {
    return this.status === 0 || this.status === 429 || this.status >= 500
  }
}

/** Who is logged in. `expired` is called when the API no longer accepts the login. */
export const caller = { session: /** @type {Api.Session?} */ (null), expired() {} }

let clockSkewMs = 0

/** The time by the controller's clock, which dates the events. */
export const now = () => Date.now() + clockSkewMs

/**
 * Encodes the names in a path, as in path`/groups/${name}`.
 * @param {TemplateStringsArray} parts
 * @param {unknown[]} names
 */
export const path = (parts, ...names) => String.raw(parts, ...names.map(name => encodeURIComponent(String(name))))

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/**
 * Returns `?a=1`, without the parameters that are empty.
 * @param {Query} query
 */
export function queryString(query) {
  const entries = Object.entries(query).filter(([, value]) => value != null && value !== '')
  return entries.length ? `?${new URLSearchParams(entries.map(([name, value]) => [name, String(value)]))}` : ''
}

/**
 * The address is relative, so that the page works behind a proxy that adds a prefix. A browser would resolve the
 * names `.` and `..` as path segments, so the API takes those names as `=.` and `=..`.
 * @param {string} route
 */
export const address = (route, /** @type {Query} */ query = {}) =>
  `api/v1${route.replace(/\/(\.\.?)(?=[/?]|$)/g, '/=$1')}${queryString(query)}`

/**
 * @param {string} method
 * @param {string} route
 * @param {unknown} [body]
 * @param {Query} [query]
 * @returns {Promise<any>}
 */
export async function send(method, route, body, query) {
  const headers = new Headers({ 'x-requested-with': 'fetch' })
  if (body !== undefined) headers.set('content-type', 'application/json')
  if (method !== 'GET' && caller.session?.csrf_token) headers.set('x-kuorum-csrf', caller.session.csrf_token)
  const { session } = caller
  let response, text
  try {
    const signal = AbortSignal.timeout(DEADLINE_MS)
    response = await fetch(address(route, query), { method, headers, signal, body: JSON.stringify(body) })
    text = await response.text()
  } catch {
    const outcome = method === 'GET' ? '' : ' The change may have been made, so check before you try again.'
    throw new Problem(0, 'NO_ANSWER', `The controller does not answer.${outcome}`)
  }
  // `Date` is exact to a second, so a smaller difference says nothing about the clocks.
  const skew = Date.parse(response.headers.get('date') ?? '') + 500 - Date.now()
  if (!Number.isNaN(skew)) clockSkewMs = Math.abs(skew) > 3000 ? skew : 0
  // A proxy in front of the controller may answer with a page of its own.
  const answer = text && response.headers.get('content-type')?.includes('json') ? JSON.parse(text) : null
  if (response.ok) return answer
  // A request that was sent before the login says nothing about the new session.
  if (response.status === 401 && route !== '/session' && session === caller.session) caller.expired()
  throw new Problem(response.status, answer?.code ?? '', answer?.detail ?? `The response was HTTP ${response.status}.`)
}

/** @param {string} route @param {Query} [query] */
export const get = (route, query) => send('GET', route, undefined, query)

/**
 * Reads all pages of a list, and joins their arrays.
 * @param {string} route
 * @param {Query} [query]
 */
export async function list(route, query) {
  const all = await get(route, query)
  while (all.next_page_token) {
    const page = await get(route, { ...query, page_token: all.next_page_token })
    for (const [name, value] of Object.entries(page)) {
      all[name] = Array.isArray(value) ? [...new Set([...(all[name] ?? []), ...value])] : value
    }
  }
  return all
}
