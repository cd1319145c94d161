// Asks before a change. A destructive change needs a typed name, and one with a preview needs that preview first.

import { caller } from '../lib/api.js'
import { h, patch, printable } from '../lib/dom.js'
import { refresh } from '../lib/screen.js'
import { field, valuesOf } from './fields.js'
import { loading, notice, prose } from './panel.js'
import { toast } from './toast.js'

/** @import { Child } from '../lib/dom.js' */
/** @typedef {Record<string, string>} Values */
/** @typedef {{body?: object}} Plan Where a preview leaves the request that does exactly what it shows. */

/**
 * @typedef {object} Change
 * @property {string} title
 * @property {string} verb The text of the button that makes the change.
 * @property {Child} [about]
 * @property {(values: Values) => Child} [fields]
 * @property {(values: Values, plan: Plan) => Promise<Child>} [preview] Shows the result of a dry run.
 * @property {string} [typed] The name that confirms a destructive change.
 * @property {(values: Values, plan: Plan) => Promise<string>} run Makes the change and says what was done.
 */

const TYPING_PAUSE_MS = 250

/**
 * A button that asks for a change.
 * @param {string} label
 * @param {() => Change} change
 */
export function action(label, change, style = '') {
  const disabled = caller.session?.read_only
  const title = disabled && 'The admin API is read-only'
  return h('button', { class: style, disabled, title, onclick: () => ask(change()) }, label)
}

/** @param {Change} change */
function ask({ title, verb, about, fields, preview, typed, run }) {
  const dialog = document.body.appendChild(document.createElement('dialog'))
  const form = dialog.appendChild(document.createElement('form'))
  /** @type {Child} */
  let previewed = null
  /** @type {Plan} */
  let plan = {}
  let [problem, isRunning, edits, timer] = ['', false, 0, 0]
  const isReady = () => !isRunning && (!preview || previewed) && (!typed || valuesOf(form).typed === printable(typed))

  function draw() {
    patch(form, [
      h('h2', { id: 'dialog-title' }, title),
      about && h('p', about),
      h('div.fields', fields?.(valuesOf(form))),
      h('div.preview', previewed ?? (preview && timer > 0 && loading())),
      h('div', { role: 'alert' }, problem && notice('bad', prose(problem))),
      typed && field(`Type ${typed} to confirm`, 'typed'),
      h(
        'div.row.end',
        h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel'),
        h('button', { class: typed ? 'danger solid' : 'primary', disabled: !isReady() }, verb),
      ),
    ])
  }

  /** @param {number} delayMs */
  function previewAfter(delayMs) {
    const edit = ++edits
    previewed = null
    // Each preview gets its own, so that a late response cannot replace the plan that is shown.
    plan = {}
    clearTimeout(timer)
    timer = setTimeout(async () => {
      const [result] = await Promise.allSettled([form.checkValidity() ? preview?.(valuesOf(form), plan) : null])
      if (edit !== edits) return
      if (result.status === 'fulfilled') previewed = result.value
      else problem = result.reason.message
      timer = 0
      draw()
    }, delayMs)
  }

  form.oninput = ({ target }) => {
    if (/** @type {HTMLInputElement} */ (target).name !== 'typed') {
      problem = ''
      previewAfter(TYPING_PAUSE_MS)
    }
    draw()
  }
  form.onsubmit = async event => {
    event.preventDefault()
    if (!isReady()) return
    isRunning = true
    draw()
    try {
      toast(await run(valuesOf(form), plan))
      dialog.close()
    } catch (error) {
      problem = /** @type {Error} */ (error).message
    }
    isRunning = false
    draw()
    refresh()
  }
  dialog.onclose = () => dialog.remove()
  addEventListener('hashchange', () => dialog.close(), { once: true })
  dialog.setAttribute('aria-labelledby', 'dialog-title')
  previewAfter(0)
  draw()
  dialog.showModal()
}
