// What the list of transactions and a transaction's own view share.

import { send } from '../lib/api.js'
import { words } from '../lib/format.js'
import { action } from './dialog.js'
import { badge } from './panel.js'

/** @param {Api.Transaction} transaction */
export const transactionState = ({ state, open_ms }) => badge(open_ms == null ? null : 'info', words(state))

/** @param {string} name @param {string} route */
export const abortButton = (name, route, style = 'plain danger') =>
  action(
    'Abort',
    () => ({
      title: `Abort the transaction of ${name}`,
      verb: 'Abort transaction',
      about: 'Consumers with read_committed will never see its records, and its producer is fenced.',
      typed: name,
      async run() {
        await send('POST', `${route}/abort`)
        return 'The transaction was aborted'
      },
    }),
    style,
  )
