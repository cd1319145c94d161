// `#/groups`: all consumer groups and share groups, those that are furthest behind first.

import { get } from '../lib/api.js'
import { counted, moment } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { groupColumns } from '../parts/cells.js'
import { search, searched } from '../parts/fields.js'
import { card, empty, gaps, heading, loaded } from '../parts/panel.js'
import { table } from '../parts/table.js'

export default function groups() {
  /** @type {import('../lib/source.js').Source<Api.List<Api.Group>>} */
  const all = watch(() => get('/lag'), { onEvents: false })

  return () => {
    const rows = searched(all.data?.items ?? [], ({ name }) => name)
    return [
      heading('Groups', { about: 'A group is behind by the age of its oldest unread record.' }),
      card(
        { title: all.data ? counted(rows.length, 'group') : 'Groups', actions: search('Find a group') },
        loaded(all, answer => [
          rows.length
            ? table('Groups', rows, [
                ...groupColumns(rows),
                {
                  name: 'Last commit',
                  kind: 'number',
                  sort: group => group.last_commit_ms,
                  cell: group => moment(group.last_commit_ms),
                },
              ])
            : chosen('q')
              ? empty('No group matches')
              : empty('No consumer groups to show', 'A group appears when its first consumer joins.'),
          gaps(answer),
        ]),
      ),
    ]
  }
}
