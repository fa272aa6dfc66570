// The tables of chain.index, judged by viem: their rows must equal what viem decodes from eth_getLogs,
// after the mapping of docs/indexer.md.
//
// Each index is made twice, because the fill has two paths: COPY, and an INSERT for each row if a
// trigger exists. Both copies get old events from the first fill, and new ones while they follow.
// COPY needs 64 rows in a batch, so each test has blocks with more events than that.
//
// LEDGERD_SEED  the seed of the generated ABIs

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import pg from 'pg'
import {
  bytesToHex, decodeEventLog, encodeAbiParameters, getAddress, keccak256, maxUint128, maxUint256, stringToHex, toEventSelector, zeroAddress,
} from 'viem'
import { artifactOf, compile, connect } from './contracts.mjs'
import { accounts, freePorts, startNode } from './node.mjs'

const SOURCE = `
import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ERC721} from "@openzeppelin/contracts/token/ERC721/ERC721.sol";

contract Coin is ERC20("Coin", "COIN") {
  constructor() { _mint(msg.sender, type(uint256).max); }
  function scatter(uint160 n) external { for (uint160 i = 1; i <= n; i++) transfer(address(i << 150), uint256(i) ** 20); }
}

contract Deed is ERC721("Deed", "DEED") {
  function mint(uint256 first, uint256 n) external { for (uint256 i; i < n; i++) _mint(msg.sender, first + i); }
}

// Calls a pool of Uniswap, and pays what the pool asks for.
contract Trader {
  function run(address pool, bytes[] calldata calls) external {
    for (uint256 i; i < calls.length; i++) { (bool ok,) = pool.call(calls[i]); require(ok); }
  }
  function uniswapV3MintCallback(uint256 a, uint256 b, bytes calldata coins) external { pay(int256(a), int256(b), coins); }
  function uniswapV3SwapCallback(int256 a, int256 b, bytes calldata coins) external { pay(a, b, coins); }
  function uniswapV3FlashCallback(uint256 a, uint256 b, bytes calldata coins) external { pay(int256(a) + 1e6, int256(b) + 1e6, coins); }
  function pay(int256 a, int256 b, bytes calldata coins) private {
    (Coin first, Coin second) = abi.decode(coins, (Coin, Coin));
    if (a > 0) first.transfer(msg.sender, uint256(a));
    if (b > 0) second.transfer(msg.sender, uint256(b));
  }
}

contract Emitter {
  struct Log { bytes32[] topics; bytes data; }
  function emitAll(Log[] calldata logs) external {
    for (uint256 i; i < logs.length; i++) {
      bytes32[] memory t = logs[i].topics;
      bytes memory d = logs[i].data;
      assembly {
        let p := add(d, 32)
        switch mload(t)
        case 0 { log0(p, mload(d)) }
        case 1 { log1(p, mload(d), mload(add(t, 32))) }
        case 2 { log2(p, mload(d), mload(add(t, 32)), mload(add(t, 64))) }
        case 3 { log3(p, mload(d), mload(add(t, 32)), mload(add(t, 64)), mload(add(t, 96))) }
        case 4 { log4(p, mload(d), mload(add(t, 32)), mload(add(t, 64)), mload(add(t, 96)), mload(add(t, 128))) }
      }
    }
  }
}`

const [me, other] = accounts.map((account) => account.address)
let node, chain, db, contracts

before(async () => {
  const address = `127.0.0.1:${await freePorts(1)}`
  node = await startNode('--sql', address, '--silent')
  chain = connect(node.http)
  contracts = compile(SOURCE)
  db = new pg.Client(`postgres://postgres@${address}/postgres`)
  await db.connect()
  await db.query('CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$')
})

after(async () => {
  await db?.end()
  await node?.stop()
})

test('ERC-20 and ERC-721 at all addresses', async () => {
  const { Coin, Deed } = contracts
  async function trade() {
    const coin = await chain.deploy(Coin)
    await coin.send('scatter', 300n)
    for (const amount of [0n, 1n, maxUint256]) await coin.send('approve', other, amount)
    await coin.send('transfer', other, 2n ** 255n)
    const deed = await chain.deploy(Deed)
    await deed.send('mint', 0n, 150n)
    await deed.send('mint', maxUint256, 1n)
    await deed.send('approve', other, maxUint256)
    for (const approved of [true, false]) await deed.send('setApprovalForAll', other, approved)
    return deed.send('transferFrom', me, other, maxUint256)
  }
  await trade()
  await trade()
  // The standards share two signatures, so an index of one standard rejects these events of the other.
  const indexes = [
    await follow('erc20', { abi: Coin.abi }),
    await follow('erc721', { abi: Deed.abi }),
    await follow('tokens', { abi: [...Coin.abi, ...Deed.abi] }),
  ]
  await db.query('SELECT chain.wait($1)', [(await trade()).transactionHash])
  const logs = await chain.client.getLogs({ fromBlock: 0n })
  for (const index of indexes) await judge(index, logs)
})

test('Uniswap v3 by its factory', async () => {
  const Factory = artifactOf('@uniswap/v3-core/artifacts/contracts/UniswapV3Factory.sol/UniswapV3Factory.json')
  const Pool = artifactOf('@uniswap/v3-core/artifacts/contracts/UniswapV3Pool.sol/UniswapV3Pool.json')
  const [factory, stranger, trader] = [await chain.deploy(Factory), await chain.deploy(Factory), await chain.deploy(contracts.Trader)]
  const coins = [await chain.deploy(contracts.Coin), await chain.deploy(contracts.Coin)]
  for (const coin of coins) await coin.send('transfer', trader.address, 2n ** 200n)
  const pair = coins.map((coin) => coin.address).sort()
  const payment = encodeAbiParameters([{ type: 'address' }, { type: 'address' }], pair)
  async function open(by, fee) {
    const pool = chain.at(`0x${(await by.send('createPool', ...pair, fee)).logs[0].data.slice(-40)}`, Pool.abi)
    const run = (calls) => trader.send('run', pool.address, calls.map((call) => pool.encode(...call)))
    await run([['initialize', 2n ** 95n], ['increaseObservationCardinalityNext', 3]]) // the tick is negative
    await pool.send('setFeeProtocol', 4, 10)
    const round = [
      ['mint', trader.address, -887_200, 887_200, 10n ** 30n, payment],
      ...[10n ** 27n, -(10n ** 25n)].flatMap((amount) => [
        ['swap', other, true, amount, 2n ** 40n, payment],
        ['swap', other, false, amount, 2n ** 150n, payment],
      ]),
      ['flash', trader.address, 10n ** 6n, 10n ** 6n, payment],
      ['burn', -887_200, 887_200, 10n ** 28n],
      ['collect', other, -887_200, 887_200, maxUint128, maxUint128],
    ]
    return async () => {
      await run(Array(10).fill(round).flat())
      return pool.send('collectProtocol', me, maxUint128, maxUint128)
    }
  }
  await open(stranger, 500)
  const trades = [await open(factory, 500), await open(factory, 10_000)]
  for (const trade of trades) await trade()
  const created = Factory.abi.find((item) => item.name === 'PoolCreated')
  const index = await follow('uniswap', { abi: Pool.abi, factory: factory.address, factory_abi: Factory.abi, child: 'PoolCreated.pool' })
  await factory.send('enableFeeAmount', 100, 1)
  trades.push(await open(factory, 100))
  let last
  for (const trade of trades) last = await trade()
  await db.query('SELECT chain.wait($1)', [last.transactionHash])

  const births = await chain.client.getLogs({ address: factory.address, event: created, fromBlock: 0n })
  const children = births.map((log) => [log.args.pool.toLowerCase(), String(log.blockNumber)])
  assert.equal(children.length, 3)
  const logs = await chain.client.getLogs({ address: children.map(([address]) => address), fromBlock: 0n })
  await judge({ ...index, events: [...index.events, created] }, [...births, ...logs])
  for (const { schema } of index.copies) assert.deepEqual(await rowsOf(`SELECT * FROM ${schema}.children ORDER BY 2`), children)
})

test('generated ABIs', async (t) => {
  const seed = process.env.LEDGERD_SEED ?? String(Date.now())
  t.diagnostic(`LEDGERD_SEED=${seed}`)
  const generate = generator(seed)
  const abi = generate.abi()
  const [emitter, stranger] = [await chain.deploy(contracts.Emitter), await chain.deploy(contracts.Emitter)]
  const emit = (by) => by.send('emitAll', [...abi, ...abi, ...abi].map(generate.log))
  for (let round = 0; round < 4; round++) await emit(emitter)
  await emit(stranger)
  const index = await follow('generated', { abi, address: emitter.address })
  await emit(stranger)
  await db.query('SELECT chain.wait($1)', [(await emit(emitter)).transactionHash])
  await judge(index, await chain.client.getLogs({ address: emitter.address, fromBlock: 0n }))
})

/** Makes and follows an index twice, with the named arguments of chain.index. The second copy has triggers. */
async function follow(name, options) {
  const named = Object.keys(options).map((key, i) => `${key} => $${i + 2}`)
  const values = Object.values(options).map((value) => (typeof value === 'string' ? value : JSON.stringify(value)))
  const copies = [{ schema: `${name}_copied`, triggers: false }, { schema: `${name}_inserted`, triggers: true }]
  for (const { schema, triggers } of copies) {
    const tables = await rowsOf(`SELECT * FROM chain.index($1, ${named})`, schema, ...values)
    if (triggers) await db.query(tables.map(([table]) => `CREATE TRIGGER t AFTER INSERT ON ${table} FOR EACH ROW EXECUTE FUNCTION nothing()`).join(';'))
    await db.query('SELECT chain.follow($1)', [schema])
  }
  return { copies, events: options.abi.filter((item) => item.type === 'event'), everywhere: !options.address && !options.factory }
}

/** Compares all tables of both copies with the logs of the index's addresses. */
async function judge({ copies, events, everywhere }, logs) {
  const wanted = new Map(events.map((event) => [event, []]))
  const rejects = []
  const selectors = new Map(events.map((event) => [event, !event.anonymous && toEventSelector(event)]))
  for (const log of logs) {
    const place = [log.blockNumber, log.logIndex, log.transactionIndex, log.transactionHash].map(String)
    place.push(new Date(Number(log.blockTimestamp) * 1000), log.address.toLowerCase())
    const named = events.filter((event) => selectors.get(event) === log.topics[0])
    const event = (named.length > 0 ? named : events.filter((event) => event.anonymous)).find((event) => topicsOf(event) === log.topics.length)
    if (event) wanted.get(event).push([...place, ...decode(event, log)])
    else if (named.length > 0 || !everywhere) rejects.push([...place, log.topics, log.data])
  }
  for (const { schema, triggers } of copies) {
    const tables = await columnsOf(schema)
    let shared = 0
    for (const [event, rows] of wanted) {
      const table = tableOf(event, events, tables)
      tables.delete(table)
      assert.ok(rows.length > 0, `the test has emitted no ${event.name}`)
      assert.deepEqual(await rowsOf(`SELECT * FROM ${schema}."${table}" ORDER BY 1, 2`), rows)
      // The rows of one COPY share their transaction and their command.
      shared += Number((await rowsOf(`SELECT count(*) - count(DISTINCT (xmin::text, cmin::text)) FROM ${schema}."${table}"`))[0][0])
    }
    assert.equal(shared > 0, !triggers, `${schema}: ${shared} rows share a statement`)
    assert.deepEqual([...tables.keys()].filter((table) => !/^(_.*|rejects|children)$/.test(table)), [])
    assert.deepEqual(await rowsOf(`SELECT ${PLACE.map(([name]) => name)}, topics, data FROM ${schema}.rejects ORDER BY 1, 2`), rejects)
  }
}

const rowsOf = async (text, ...values) => (await db.query({ text, values, rowMode: 'array' })).rows

/** Returns the names and types of the columns, by table. */
async function columnsOf(schema) {
  return new Map(await rowsOf(`SELECT table_name::text, json_agg(json_build_array(column_name, data_type) ORDER BY ordinal_position)
    FROM information_schema.columns WHERE table_schema = $1 GROUP BY 1`, schema))
}

const topicsOf = (event) => event.inputs.filter((input) => input.indexed).length + (event.anonymous ? 0 : 1)

/** Returns viem's values of a log's arguments, as node-postgres would read them from their columns. */
function decode(event, { topics, data }) {
  // viem finds an event by its first topic, so an anonymous event gets one here.
  const plain = { ...event, anonymous: false, inputs: event.inputs.map((input, i) => ({ ...input, name: `a${i}` })) }
  const { args } = decodeEventLog({ abi: [plain], topics: event.anonymous ? [toEventSelector(plain), ...topics] : topics, data, strict: true })
  return plain.inputs.map((input) => {
    const value = input.indexed && isHashed(input) ? args[input.name] : mapped(input, args[input.name])
    return typeof value === 'number' ? String(value) : value
  })
}

// The mapping of docs/indexer.md, "Tables and types".

const PLACE = [
  ['block_number', 'bigint'], ['log_index', 'bigint'], ['transaction_index', 'bigint'],
  ['transaction_hash', 'text'], ['time', 'timestamp with time zone'], ['address', 'text'],
]

const snake = (name) => name.replace(/([a-z0-9])([A-Z])/g, '$1_$2').toLowerCase()
const isHashed = ({ type }) => /^(string|bytes|tuple|.*])$/.test(type)

/** Returns the element and the length of an array's type, or undefined. */
function arrayOf(parameter) {
  const match = /^(.*)\[(\d*)]$/.exec(parameter.type)
  return match ? { element: { ...parameter, type: match[1] }, length: match[2] ? Number(match[2]) : undefined } : undefined
}

/** viem gives a number for an integer of up to 48 bits, and an array for a tuple with an unnamed component. */
function mapped(parameter, value) {
  const array = arrayOf(parameter)
  if (array) return value.map((element) => mapped(array.element, element))
  if (Array.isArray(value)) return parameter.components.map((component, i) => mapped(component, value[i]))
  if (parameter.type === 'tuple') return Object.fromEntries(parameter.components.map((c) => [c.name, mapped(c, value[c.name])]))
  if (parameter.type === 'address') return value.toLowerCase()
  if (parameter.type === 'string' && value.includes('\0')) return `\\x${stringToHex(value).slice(2)}`
  return typeof value === 'bigint' ? String(value) : value
}

function columnOf(input, position) {
  const name = snake(input.name) || `arg${position}`
  const [, unsigned, bits] = /^(u?)int(\d+)$/.exec(input.type) ?? []
  let type = input.type === 'bool' ? 'boolean' : 'text'
  if (bits) type = bits <= (unsigned ? 56 : 64) ? 'bigint' : 'numeric'
  if (/^tuple|]$/.test(input.type) && !input.indexed) type = 'jsonb'
  return [['address', 'time', 'xmin'].includes(name) ? `${name}_` : name, type]
}

/** Returns the table with an event's name and columns. The columns tell overloaded events apart. */
function tableOf(event, events, tables) {
  const first = events.find(({ name }) => name === event.name) === event
  const name = new RegExp(`^${snake(event.name)}${first ? '' : '_[0-9a-f]{8}'}$`)
  const columns = JSON.stringify([...PLACE, ...event.inputs.map(columnOf)])
  const candidates = [...tables].filter(([table]) => name.test(table))
  const found = candidates.find(([, has]) => JSON.stringify(has) === columns)
  assert.ok(found, `no table ${name} has the columns ${columns}, only ${JSON.stringify(candidates)}`)
  return found[0]
}

// Pieces of strings that COPY, JSON or SQL treat specially. viem changes a string with bad UTF-8, or with a
// zero byte or a byte order mark at its edge, so it cannot judge those.
const PIECES = [
  'plain', ' ', '\t', '\n', '\r', '\r\n', '\\', '\\\\', '\\N', '\n\\.\n', '\\x41', '\\u0000', '"', "'", ',', '{}', '$1', 'NULL', 'null', '<&>',
  '\b\f\v\x01\x1f\x7f', 'äß', 'e\u0301', '日本語', '😀', '\u2028', '\ufffd', '\uffff', '\u{10ffff}', 'a\ufeff', 'long '.repeat(20),
]

/** Returns functions that make an ABI and its logs from a seed. */
function generator(seed) {
  let state = keccak256(stringToHex(seed))
  const word = () => BigInt((state = keccak256(state)))
  const below = (n) => Number(word() % BigInt(n))
  const pick = (choices) => choices[below(choices.length)]
  const times = (n, make) => Array.from({ length: n }, (_, i) => make(i))
  const bytes = (n) => bytesToHex(Uint8Array.from(times(Math.ceil(n / 32), () => [...Buffer.from(word().toString(16).padStart(64, '0'), 'hex')]).flat().slice(0, n)))
  const families = [times(32, (i) => `uint${8 * i + 8}`), times(32, (i) => `int${8 * i + 8}`), times(32, (i) => `bytes${i + 1}`)]
  let names = 0
  const named = (type) => ({ ...type, name: `someValue${names++}` })

  function type(depth) {
    const kind = below(depth > 0 ? 10 : 6)
    if (kind < 6) return { type: pick([...families, ['address', 'bool', 'bytes'], ['string'], ['string']][kind]) }
    if (kind < 8) {
      const element = type(depth - 1)
      return { ...element, type: element.type + pick(['[]', '[]', '[1]', '[2]']) }
    }
    return { type: 'tuple', components: times(1 + below(3), () => (below(6) ? named(type(depth - 1)) : { ...type(depth - 1), name: '' })) }
  }

  function value(parameter) {
    const array = arrayOf(parameter)
    if (array) return times(array.length ?? below(4), () => value(array.element))
    const [, kind, size] = /^([a-z]+)(\d*)$/.exec(parameter.type)
    switch (kind) {
      case 'tuple': return parameter.components.map(value)
      case 'bool': return below(2) === 1
      case 'address': return pick([zeroAddress, getAddress(bytes(20)), getAddress(bytes(20))])
      case 'string': return times(below(4), () => (below(30) ? pick(PIECES) : 'a\0b')).join('')
      case 'bytes': return size ? pick([bytes(Number(size)), `0x${'00'.repeat(size)}`, `0x${'ff'.repeat(size)}`]) : bytes(pick([0, 1, 31, 32, 33, 100]))
    }
    const half = 2n ** BigInt(size - 1)
    return (kind === 'int' ? BigInt.asIntN : BigInt.asUintN)(Number(size), pick([0n, 1n, -1n, half, half - 1n, word()]))
  }

  function event(name, indexed, anonymous = false) {
    const inputs = times(indexed, () => ({ ...named(type(1)), indexed: true }))
    for (let n = 1 + below(4); n > 0; n--) inputs.splice(below(inputs.length + 1), 0, named(type(3)))
    return { type: 'event', name, anonymous, inputs }
  }

  function abi() {
    const fixed = (name, inputs) => ({ type: 'event', name, inputs })
    const all = families.flat().map((type) => named({ type }))
    const pair = [named({ type: 'string' }), named({ type: 'int64' })]
    const events = [
      fixed('AllSizes', all),
      fixed('AllSizesNested', [named({ type: 'tuple', components: all })]),
      fixed('Texts', [...times(8, () => named({ type: 'string' })), named({ type: 'string[8]' })]),
      fixed('Hashed', ['string', 'bytes', 'uint8[2]'].map((type) => named({ type, indexed: true }))),
      fixed('OddNames', ['address', 'time', 'xmin', 'from', ''].map((name) => ({ ...type(0), name }))),
      fixed('Empty', []),
      fixed('SameSignature', pair),
      fixed('SameSignature', pair.map((input) => named({ ...input, indexed: true }))),
      ...times(20, (i) => event(`RandomEvent${i % 12}`, below(4))),
      // Their numbers of topics differ, so that no log fits two of them.
      ...times(5, (topics) => event(`Anonymous${topics}`, topics, true)),
    ]
    // Solidity refuses two events with one signature, which chance may produce.
    return events.filter((e, i) => e.name === 'SameSignature' || events.findIndex((o) => toEventSelector(o) === toEventSelector(e)) === i)
  }

  function log(event) {
    const topics = event.inputs.filter((input) => input.indexed).map((input) => (isHashed(input) ? bytes(32) : encodeAbiParameters([input], [value(input)])))
    const rest = event.inputs.filter((input) => !input.indexed)
    return { topics: event.anonymous ? topics : [toEventSelector(event), ...topics], data: encodeAbiParameters(rest, rest.map(value)) }
  }

  return { abi, log }
}
