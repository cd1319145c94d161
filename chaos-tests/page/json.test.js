// How the page indents JSON. This needs neither a browser nor a cluster.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'

// The page has no package.json that would tell Node.js that its files are modules.
const { indented } = await import(
  `data:text/javascript;base64,${readFileSync('controller/page/lib/json.js', 'base64')}`
)

test('tokens stay as they are, and other text is left alone', () => {
  for (const [text, expected] of [
    ['{"a":9007199254740993,"a":1.10e+400}', '{\n  "a": 9007199254740993,\n  "a": 1.10e+400\n}'],
    ['["E\\n\\tat f"]', '[\n  "E\\n\n    \\tat f"\n]'],
    ...['', '12', '[INFO] up', '[1 2]', '{} {}', '{} x', '[1', '[]]'].map(text => [text, null]),
  ])
    assert.equal(indented(text), expected, text)
})

test('deep nesting adds little', () => {
  assert.ok(indented('['.repeat(100_000) + ']'.repeat(100_000)).length < 201_000)
})

test('random documents are indented as by JSON.stringify, and lose nothing when cut', () => {
  let seed = 1
  const below = limit => (seed = (seed * 48271) % 2147483647) % limit
  const scalars = [null, true, false, -1.5e-30, 7, '', '\\', '"]', 'é, {:\n']
  const scalar = () => scalars[below(scalars.length)]
  const nested = depth => {
    const values = Array.from({ length: below(4) }, () => (depth && below(2) ? nested(depth - 1) : scalar()))
    return below(2) ? values : Object.fromEntries(values.map(value => [scalar(), value]))
  }
  for (let round = 0; round < 2000; round++) {
    const value = nested(5)
    const text = JSON.stringify(value)
    assert.equal(indented(text), JSON.stringify(value, null, 2))
    const start = text.slice(0, 1 + below(text.length))
    assert.equal(indented(start, true)?.replace(/\s/g, ''), start.replace(/\s/g, ''))
  }
})
