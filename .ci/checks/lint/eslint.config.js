const js = require('@eslint/js')
const globals = require('globals')

const [PAGE, PAGE_TESTS] = ['controller/page/**', 'chaos-tests/page/**']
const PARSES_MARKUP = ['innerHTML', 'outerHTML', 'insertAdjacentHTML']

module.exports = [
  js.configs.recommended,
  { ignores: [PAGE], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  { files: [PAGE, PAGE_TESTS], languageOptions: { sourceType: 'module', globals: globals.browser } },
  {
    files: [PAGE],
    rules: {
      eqeqeq: ['error', 'smart'],
      'prefer-const': ['error', { destructuring: 'all' }],
      'no-restricted-properties': ['error', ...PARSES_MARKUP.map(property => ({ property, message: 'Use h().' }))],
    },
  },
]
