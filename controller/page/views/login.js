// Logs in with a password or a token. The address stays, so a permalink opens after the login.

import { send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { redraw } from '../lib/screen.js'
import { field, valuesOf } from '../parts/fields.js'
import { notice, prose } from '../parts/panel.js'

/** @param {boolean} hadSession @param {(session: Api.Session) => void} done */
export function login(hadSession, done) {
  let [withToken, problem] = [false, '']

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault()
    try {
      done(await send('POST', '/session', valuesOf(/** @type {HTMLFormElement} */ (event.target))))
    } catch (error) {
      problem = /** @type {Error} */ (error).message
      redraw()
    }
  }

  function switchMethod() {
    withToken = !withToken
    problem = ''
    redraw()
  }

  return () =>
    h(
      'main.login',
      h(
        'form.card',
        { onsubmit },
        h('img', { src: 'page/icon.svg', alt: '', width: 40, height: 40 }),
        h('h1', 'Log in to Kuorum'),
        h(
          'p.quiet',
          hadSession
            ? 'Your session has ended. Log in again to continue.'
            : 'Use the same credentials as for a Kafka client.',
        ),
        withToken
          ? field('Token', 'token', { type: 'password', required: true })
          : [
              field('User name', 'username', { required: true, autofocus: true, autocomplete: 'username' }),
              field('Password', 'password', { type: 'password', required: true, autocomplete: 'current-password' }),
            ],
        h('div', { role: 'alert' }, problem && notice('bad', prose(problem))),
        h('button.primary', 'Log in'),
        h('button.link', { type: 'button', onclick: switchMethod }, withToken ? 'Use a password' : 'Use a token'),
      ),
    )
}
