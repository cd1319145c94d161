// What the stories of the Node.js clients share.
const { readFileSync } = require('fs')

let passed = 0
let failed = 0

// The login under test, which the environment gives in librdkafka's names.
const properties = JSON.parse(process.env.CLIENT_SECURITY || 'null')
const login = properties && {
  // kafkajs 1 would send a broker's IP address as the server name, which Node.js refuses.
  tls: { ca: [readFileSync(properties['ssl.ca.location'])], servername: undefined },
  mechanism: properties['sasl.mechanism'],
  credentials: { username: properties['sasl.username'], password: properties['sasl.password'] },
}

async function check(name, story) {
  try {
    await story()
    passed++
    console.log(`  ok    ${name}`)
  } catch (problem) {
    failed++
    console.log(`  FAIL  ${name}:`, problem)
  }
}

function equal(actual, expected, what) {
  const [found, wanted] = [JSON.stringify(actual), JSON.stringify(expected)]
  if (found !== wanted) throw new Error(`${what}: expected ${wanted}, got ${found}`)
}

const range = (first, count) => Array.from({ length: count }, (_, i) => first + i)

function within(seconds, what, promise) {
  let timer
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not within ${seconds} s: ${what}`)), seconds * 1000)
  })
  return Promise.race([promise, late]).finally(() => clearTimeout(timer))
}

// Runs a client's checks, prints the summary that run.sh reads, and exits.
async function run(main) {
  try {
    await main()
  } catch (problem) {
    console.log(problem)
    process.exit(1)
  }
  console.log(`${passed} passed, ${failed} failed`)
  process.exit(failed ? 1 : 0)
}

module.exports = { check, equal, login, range, run, within }
