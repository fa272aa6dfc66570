// Measures chain.index and kv.get on `ledgerd dev` with its data on disk. Run with `make bench-indexer`.
// A wrong result fails the run; a slow one does not. All times are those of the client's clock.
//
// First fill. The chain has 100 events in each block, all in one transaction. That suits Ponder, which
// fetches and stores each block and transaction with an event. Both systems write through the node into
// the same server, into a table with only its primary key. They take turns, each in a new database.
//   - chain.index counts from that call until chain.wait returns.
//   - Ponder runs as `ponder start` without a rate limit. It counts from the start of its backfill
//     until its /ready answers, so the start of the program is free.
//   - Ponder then runs again with its cache of the chain, which shows its speed without JSON-RPC.
//
// Queries. The index's table and a copy with plain types have the same B-tree indexes, and take turns.
//
// Delay. Each event is a transaction, signed beforehand and sent on schedule. An event's delay begins
// when a subscriber gets its block, and ends when a query that repeats every 2 ms has seen the row.
//
// LEDGERD_EVENTS (1,000,000) and LEDGERD_ROUNDS (3) set the size and the number of the first fills, and
// LEDGERD_SECONDS (30) the duration of the load. Without rounds, Ponder does not run.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { cpus, tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { privateKeyToAccount } from 'viem/accounts'
import { compile, connect } from './contracts.mjs'
import { CHAIN_ID, accounts, freePorts, startNode } from './node.mjs'

const EVENTS = Number(process.env.LEDGERD_EVENTS ?? 1_000_000)
const ROUNDS = Number(process.env.LEDGERD_ROUNDS ?? 3)
const SECONDS = Number(process.env.LEDGERD_SECONDS ?? 30)
const PER_BLOCK = 100
const RATE = 500 // events a second
const SAMPLES = 200

// Each customer pays ten invoices, which are spread over the chain.
const { Shop } = compile(`contract Shop {
  event Paid(address indexed customer, uint256 invoice, uint256 amount);
  function pay(uint256 first, uint256 n) external {
    for (uint256 i = first; i < first + n; i++) {
      emit Paid(address(bytes20(keccak256(abi.encode(i % ${Math.ceil(EVENTS / 10)})))), i, i * 1e15);
    }
  }
}`)

const dir = mkdtempSync(join(tmpdir(), 'ledgerd-indexer-'))
const sql = `127.0.0.1:${await freePorts(1)}`
const urlOf = (database) => `postgres://postgres@${sql}/${database}`
let node, chain, shop, last, db
try {
  node = await startNode('--datadir', join(dir, 'data'), '--sql', sql, '--silent')
  chain = connect(node.http)
  db = await open('postgres')
  shop = await chain.deploy(Shop)
  for (let n = 0; n < EVENTS; n += PER_BLOCK) last = await shop.send('pay', BigInt(n), BigInt(Math.min(PER_BLOCK, EVENTS - n)))
  const version = (await db.query('SHOW server_version')).rows[0].server_version
  console.log(`${EVENTS} events; ${cpus().length} cores, ${cpus()[0].model}; PostgreSQL ${version}`)
  if (ROUNDS > 0) await firstFill()
  await fill(db)
  await queries()
  await delay()
  await keys()
} finally {
  await db?.end()
  await node?.stop()
  rmSync(dir, { recursive: true, force: true })
}

async function open(database) {
  const client = new pg.Client(urlOf(database))
  await client.connect()
  return client
}

async function firstFill() {
  const times = { 'chain.index': [], Ponder: [], 'Ponder, from its cache': [] }
  const digests = new Set()
  const check = async (client, schema) => {
    const { rows } = await client.query(`SELECT count(*)::int, sum(hashtext(concat_ws(' ', block_number, log_index, transaction_index,
      transaction_hash, address, customer, invoice, amount) COLLATE "C")) FROM ${schema}.paid`)
    assert.equal(rows[0].count, EVENTS)
    assert.equal(digests.add(rows[0].sum).size, 1, `${schema} has other rows`)
  }
  async function ours(client) {
    await client.query('CALL ledgerd_install()')
    times['chain.index'].push(await timed(() => fill(client)))
    await check(client, 'shop')
    await client.query("SELECT chain.unfollow('Shop')")
  }
  async function theirs(client) {
    for (const [name, schema] of [['Ponder', 'fetched'], ['Ponder, from its cache', 'cached']]) {
      times[name].push(await ponder(client.database, schema))
      await check(client, schema)
    }
  }
  for (let round = 0; round < ROUNDS; round++) {
    for (const run of round % 2 ? [theirs, ours] : [ours, theirs]) {
      const database = `${run.name}${round}`
      await db.query(`CREATE DATABASE ${database}`)
      await db.query('CHECKPOINT')
      const client = await open(database)
      await run(client).finally(() => client.end())
      await db.query(`DROP DATABASE ${database} WITH (FORCE)`)
    }
  }
  console.log(`\nFirst fill, medians of ${ROUNDS} rounds (goal: Ponder takes at least 3 times as long)`)
  console.table(Object.entries(times).map(([system, ms]) => ({
    system,
    seconds: rounded(median(ms) / 1000),
    least: rounded(Math.min(...ms) / 1000),
    most: rounded(Math.max(...ms) / 1000),
    'events/s': Math.round((1000 * EVENTS) / median(ms)),
    ratio: rounded(median(ms) / median(times['chain.index'])),
  })))
}

async function fill(client) {
  await client.query("SELECT chain.index('Shop', abi => $1, address => $2)", [JSON.stringify(Shop.abi), shop.address])
  await client.query("SELECT chain.follow('Shop')")
  await client.query("SELECT chain.wait($1, 'Shop', '1 hour')", [last.transactionHash])
}

/** Runs Ponder until it has the chain, and returns the milliseconds of its backfill. */
async function ponder(database, schema) {
  const port = await freePorts(1)
  const args = ['node_modules/.bin/ponder', 'start', '--schema', schema, '--hostname', '127.0.0.1', '--port', port, '--log-format', 'json']
  const env = { ...process.env, DATABASE_URL: urlOf(database), LEDGERD_URL: node.http, SHOP: shop.address, PONDER_TELEMETRY_DISABLED: 'true' }
  const child = spawn(process.execPath, args, { cwd: join(import.meta.dirname, 'ponder'), env, stdio: ['ignore', 'pipe', 'inherit'] })
  const ended = once(child, 'exit')
  const orphan = () => child.kill('SIGKILL')
  process.once('exit', orphan)
  const said = []
  let began
  createInterface(child.stdout).on('line', (line) => {
    said.push(line)
    if (line.includes('Started backfill')) began ??= JSON.parse(line).time
    if (!child.killed && /"level":(40|50)/.test(line)) console.error(`Ponder: ${line}`)
  })
  try {
    while (!(await fetch(`http://127.0.0.1:${port}/ready`).then((response) => response.text().then(() => response.ok), () => false))) {
      assert.equal(child.exitCode ?? child.signalCode, null, `Ponder has ended; it said:\n${said.slice(-20).join('\n')}`)
      await sleep(100)
    }
    assert.ok(began, `Ponder has not logged the start of its backfill; it said:\n${said.join('\n')}`)
    return Date.now() - began
  } finally {
    child.kill('SIGTERM')
    await ended
    process.off('exit', orphan)
  }
}

async function queries() {
  await db.query(`
    CREATE TABLE plain AS SELECT block_number, log_index, transaction_index, transaction_hash, time, address COLLATE "default",
      customer COLLATE "default", invoice, amount FROM shop.paid ORDER BY 1, 2;
    ALTER TABLE plain ADD PRIMARY KEY (block_number, log_index);
    CREATE INDEX ON plain (invoice);
    CREATE INDEX ON plain (customer);
    CREATE INDEX ON shop.paid (invoice);
    CREATE INDEX ON shop.paid (customer);
    CREATE TABLE customers AS SELECT customer AS wallet FROM plain WHERE invoice < 5`)
  await db.query('VACUUM ANALYZE plain, shop.paid, customers')
  const texts = {
    'the newest ten': (table) => `SELECT * FROM ${table} ORDER BY block_number DESC LIMIT 10`,
    'one invoice': (table) => `SELECT * FROM ${table} WHERE invoice = 777`,
    'five customers, joined': (table) => `SELECT p.* FROM customers c JOIN ${table} p ON p.customer = c.wallet`,
  }
  const rows = []
  for (const [query, text] of Object.entries(texts)) {
    const [index, plain] = await inTurns([text('shop.paid'), text('plain')], SAMPLES)
    rows.push({ query, 'the index': rounded(index), 'a plain table': rounded(plain), ratio: rounded(index / plain) })
  }
  console.log(`\nQueries, medians of ${SAMPLES} in ms (goal: a ratio of at most 2)`)
  console.table(rows)
}

async function delay() {
  const senders = accounts.slice(1).map(({ privateKey }) => privateKeyToAccount(privateKey))
  const signed = []
  for (let i = 0; i < RATE * SECONDS; i++) {
    const data = shop.encode('pay', BigInt(EVENTS + i), 1n)
    const tx = { chainId: CHAIN_ID, nonce: Math.floor(i / senders.length), to: shop.address, data, gas: 100_000n, maxFeePerGas: 10n ** 9n }
    signed.push(await senders[i % senders.length].signTransaction(tx))
  }
  const appeared = new Map()
  const socket = new WebSocket(node.ws)
  await once(socket, 'open')
  socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['newHeads'] }))
  await once(socket, 'message')
  socket.addEventListener('message', ({ data }) => appeared.set(Number(JSON.parse(data).params.result.number), performance.now()))
  const agent = new Agent({ keepAlive: true, maxSockets: 64 })

  const began = performance.now()
  const visible = new Map()
  let failure
  async function send() {
    for (const [i, tx] of signed.entries()) {
      const early = began + (1000 * i) / RATE - performance.now()
      if (early > 0) await sleep(early)
      sendRaw(agent, tx).catch((err) => (failure ??= err))
    }
  }
  // The tables get whole blocks in order, so the newest row stands for all earlier ones.
  async function watch() {
    const newest = { name: 'newest', text: 'SELECT max(block_number)::int AS block FROM shop.paid' }
    let seen = Number(last.blockNumber)
    for (let progress = began; !failure; await sleep(2)) {
      const { block } = (await db.query(newest)).rows[0]
      const now = performance.now()
      for (; seen < block; progress = now) visible.set(++seen, now)
      if (now - progress > 5000 && now - began > 1000 * SECONDS) return
    }
    throw failure
  }
  try {
    await Promise.all([send(), watch()])
  } finally {
    socket.close()
    agent.destroy()
  }
  const { rows } = await db.query('SELECT block_number::int AS block FROM shop.paid WHERE invoice >= $1 ORDER BY 1', [EVENTS])
  assert.equal(rows.length, signed.length)
  const delays = rows.map(({ block }) => Math.max(0, visible.get(block) - appeared.get(block)))
  assert.ok(delays.every(Number.isFinite), 'the subscriber has missed a block')
  console.log(`\nFrom a block to its visible row, in ms (goal: a p99 of at most 200 at ${RATE} events a second)`)
  console.table([{
    'events/s': Math.round((1000 * rows.length) / (appeared.get(rows.at(-1).block) - began)),
    blocks: new Set(rows.map(({ block }) => block)).size,
    p50: rounded(median(delays)),
    p99: rounded(quantile(delays, 0.99)),
    longest: rounded(quantile(delays, 1)),
  }])
}

/** Sends a signed transaction with node:http, which takes less of the shared cores than fetch. */
async function sendRaw(agent, tx) {
  const call = request(node.http, { method: 'POST', agent, headers: { 'content-type': 'application/json' } })
  call.end(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_sendRawTransaction', params: [tx] }))
  const [response] = await once(call, 'response')
  assert.equal(JSON.parse(Buffer.concat(await response.toArray())).error, undefined)
}

async function keys() {
  for (const text of ['BEGIN', "SELECT kv.put('/k' || i, 'v' || i) FROM generate_series(1, 100) i", 'COMMIT']) await db.query(text)
  // With a computed key, PostgreSQL fetches all of kv.current once. This function asks the node for each key.
  await db.query(`CREATE FUNCTION look_up(key text, OUT value text) LANGUAGE plpgsql AS $$
    BEGIN EXECUTE format('SELECT value FROM kv.current WHERE key = %L', key) INTO value; END $$`)
  const hundred = (read) => `SELECT ${read} AS value FROM generate_series(1, 100) i`
  const cases = [
    ['one key', 1, "SELECT kv.get('/k7') AS value", "SELECT value FROM kv.current WHERE key = '/k7'"],
    ['100 keys, each looked up', 100, hundred("kv.get('/k' || i)"), hundred("look_up('/k' || i)")],
    ['100 keys, from one scan', 100, hundred("kv.get('/k' || i)"), hundred("(SELECT value FROM kv.current WHERE key = '/k' || i)")],
  ]
  const rows = []
  for (const [statement, calls, ...texts] of cases) {
    const [get, current] = (await inTurns(texts, calls > 1 ? SAMPLES / 10 : SAMPLES)).map((ms) => ms / calls)
    rows.push({ statement, 'kv.get': rounded(get), 'kv.current': rounded(current), ratio: rounded(get / current) })
  }
  console.log('\nOne read of a key, medians in ms (goal: about the same)')
  console.table(rows)
}

/** Returns the median milliseconds of two queries, which must have the same rows. */
async function inTurns(texts, samples) {
  const [a, b] = [await db.query(texts[0]), await db.query(texts[1])].map(({ rows }) => rows.map((row) => JSON.stringify(row)).sort())
  assert.ok(a.length > 0 && !a.some((row) => row.includes('null')), `${texts[0]} has found nothing`)
  assert.deepEqual(a, b)
  const [times, warmup] = [[[], []], samples / 10]
  for (let i = 0; i < warmup + samples; i++) {
    for (const side of i % 2 ? [0, 1] : [1, 0]) times[side].push(await timed(() => db.query(texts[side])))
  }
  return times.map((ms) => median(ms.slice(warmup)))
}

async function timed(run) {
  const began = performance.now()
  await run()
  return performance.now() - began
}

function quantile(values, q) {
  return values.toSorted((a, b) => a - b)[Math.min(values.length - 1, Math.floor(q * values.length))]
}

function median(values) {
  return quantile(values, 0.5)
}

function rounded(value) {
  return Number(value.toPrecision(3))
}
