// Describes elements as plain values, and updates the document to match them.
//
// Invariant: strings only ever become text nodes or attribute values, so users' text is never parsed as markup.

/** @typedef {Tag | string | number | null | undefined | false} Leaf */
/** @typedef {Leaf | Children} Child */
/** @typedef {Child[]} Children */
/** @typedef {Record<string, unknown>} Attributes */

const SVG_NAMESPACE = 'http://www.w3.org/2000/svg'
// Control characters are invalid in an exported SVG, and direction marks and line separators can disguise a name.
// eslint-disable-next-line no-control-regex
const UNPRINTABLE = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufffe\uffff]/g

/** An element that is not in the document yet. */
export class Tag {
  /** @param {string} name @param {Attributes} attributes @param {Leaf[]} children */
  constructor(name, attributes, children) {
    this.name = name
    this.attributes = attributes
    this.children = children
  }
}

/**
 * Describes an element. `selector` is a name with optional classes, such as `p.quiet`. Attributes named `on…` are
 * event handlers, `style` is an object, and `props` is handed to a custom element.
 * @param {string} selector
 * @param {Attributes | Child} [first]
 * @param {Children} rest
 */
export function h(selector, first, ...rest) {
  const [name, ...classes] = selector.split('.')
  const hasAttributes = first?.constructor === Object
  const attributes = hasAttributes ? { .../** @type {Attributes} */ (first) } : {}
  if (classes.length) attributes.class = [...classes, attributes.class].filter(Boolean).join(' ')
  return new Tag(name, attributes, leaves(hasAttributes ? rest : [/** @type {Child} */ (first), rest]))
}

/** @param {Child} child @param {Leaf[]} found */
function leaves(child, found = []) {
  if (Array.isArray(child)) for (const inner of child) leaves(inner, found)
  else found.push(child)
  return found
}

/**
 * Spells out the characters that cannot be shown, such as `\u0000`.
 * @param {unknown} text
 */
export const printable = text =>
  String(text).replace(UNPRINTABLE, char => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)

/**
 * The description that each element was last updated to.
 * @type {WeakMap<Node, Tag>}
 */
const described = new WeakMap()

/**
 * Makes `content` the children of `parent`. Elements are reused by their `key` attribute or else by position, which
 * preserves focus, selection and scrolling.
 * @param {Element} parent
 * @param {Child} content
 */
export function patch(parent, content) {
  const all = leaves(content)
  const keys = all.map(leaf => (leaf instanceof Tag ? leaf.attributes.key : undefined))
  let node = parent.firstChild
  /** @param {Node?} end */
  const removeUntil = end => {
    while (node && node !== end) {
      const next = node.nextSibling
      node.remove()
      node = next
    }
  }
  all.forEach((leaf, index) => {
    const kept = keys[index] !== undefined && withKey(node, keys[index])
    if (kept) removeUntil(kept)
    const wanted = leaf instanceof Tag ? elementFor(parent, node, leaf) : textFor(node, leaf)
    if (wanted !== node) {
      const key = keyOf(node)
      if (node && (key === undefined || !keys.includes(key, index + 1))) node.replaceWith(wanted)
      else parent.insertBefore(wanted, node)
    }
    if (leaf instanceof Tag) update(/** @type {HTMLElement} */ (wanted), leaf)
    node = wanted.nextSibling
  })
  removeUntil(null)
}

/** @param {Node?} node */
const keyOf = node => (node ? described.get(node)?.attributes.key : undefined)

/**
 * Searches `node` and its later siblings.
 * @param {Node?} node
 * @param {unknown} key
 */
function withKey(node, key) {
  while (node && keyOf(node) !== key) node = node.nextSibling
  return node
}

/**
 * An absent child is an empty text, so that its siblings keep their positions.
 * @param {Node?} node
 * @param {Leaf} leaf
 */
function textFor(node, leaf) {
  const text = leaf || leaf === 0 ? printable(leaf) : ''
  if (!(node instanceof Text)) return new Text(text)
  if (node.data !== text) node.data = text
  return node
}

/** @param {Element} parent @param {ChildNode?} node @param {Tag} tag */
function elementFor(parent, node, tag) {
  const before = node && described.get(node)
  if (node && before?.name === tag.name && before.attributes.key === tag.attributes.key) return node
  const isSvg = tag.name === 'svg' || parent.namespaceURI === SVG_NAMESPACE
  return isSvg ? document.createElementNS(SVG_NAMESPACE, tag.name) : document.createElement(tag.name)
}

/** @param {HTMLElement} element @param {Tag} tag */
function update(element, tag) {
  if (described.get(element) === tag) return
  const before = described.get(element)?.attributes ?? {}
  described.set(element, tag)
  // Custom elements draw their own children. Others get theirs first, because a `select` needs them for its value.
  if (!tag.name.includes('-')) patch(element, tag.children)
  for (const name in { ...before, ...tag.attributes }) {
    const value = tag.attributes[name]
    if (value === before[name] || name === 'key') continue
    if (name.startsWith('on') || name === 'props' || name === 'checked') Reflect.set(element, name, value ?? null)
    else if (name === 'value') Reflect.set(element, name, value ?? '')
    else if (name === 'style') Object.assign(element.style, value)
    else if (value === false || value == null) element.removeAttribute(name)
    else element.setAttribute(name, value === true ? '' : printable(value))
  }
}
