// Anvil's command line and state files, compared with the real program.

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { anvil, startAnvil } from './imitated.mjs'
import { accounts, binary, post, startDev } from './node.mjs'

const dir = mkdtempSync(join(tmpdir(), 'ledgerd-anvil-'))
after(() => rmSync(dir, { recursive: true, force: true }))

const from = accounts[0].address
const someone = '0x00000000000000000000000000000000000000aa'
const programs = { anvil: startAnvil, ledgerd: (...args) => startDev('--manner', 'anvil', '--kv', '', '--sql', '', ...args) }

async function call(node, method, ...params) {
  const { result, error } = await post(node.http, { jsonrpc: '2.0', id: 1, method, params })
  assert.equal(error, undefined, method)
  return result
}

test('dev knows every flag of Anvil, with its aliases', () => {
  const help = execFileSync(anvil(), ['--help'], { encoding: 'utf8' })
  const args = []
  for (const block of help.split(/\n(?= {2}-\w, --| {6}--)/).slice(1)) {
    const [, short, long, value] = /^\s*(-\w)?(?:, )?(--[\w-]+)(?:\.\.\.)?( \[?<)?/.exec(block)
    const aliases = /\[aliases: ([^\]]+)\]/.exec(block)?.[1].split(', ') ?? []
    if (!['--help', '--version'].includes(long)) args.push(...[short, long, ...aliases].filter(Boolean).flatMap((name) => (value ? [name, '1'] : [name])))
  }
  assert.ok(args.length > 120, args.join(' '))
  const { status, stderr } = spawnSync(binary(dir), ['dev', ...args], { encoding: 'utf8' })
  assert.equal(status, 2)
  assert.match(stderr, /--hardfork is not supported: .*--memory-limit is not supported: /s, 'all flags were parsed, and all refusals are reported')
})

test('flags give both programs the same chain', async (t) => {
  const genesis = join(dir, 'genesis.json')
  const alloc = { [someone]: { balance: '0x7', nonce: '0x2', code: '0x4400', storage: { [`0x${'0'.repeat(64)}`]: `0x${'1'.repeat(64)}` } } }
  writeFileSync(genesis, JSON.stringify({ config: { chainId: 77 }, gasLimit: '0x1c9c380', timestamp: '0x64', difficulty: '0x0', alloc }))
  for (const flags of [
    ['--init', genesis, '--no-mining', '--order', 'fifo', '--accounts', '3', '--auto-impersonate', '--steps-tracing', '--gas-price', '7'],
    ['--block-time', '3600', '--block-base-fee-per-gas', '5000', '--disable-min-priority-fee', '--number', '300', '--disable-default-create2-deployer'],
  ]) {
    const nodes = await Promise.all(Object.values(programs).map((start) => start(...flags)))
    t.after(() => Promise.all(nodes.map((node) => node.stop())))
    const [want, got] = await Promise.all(
      nodes.map(async (node) => {
        const { environment, transactionOrder, currentBlockNumber } = await call(node, 'anvil_nodeInfo')
        const seen = { environment, transactionOrder, currentBlockNumber }
        for (const method of ['eth_accounts', 'anvil_getAutomine', 'anvil_getIntervalMining']) seen[method] = await call(node, method)
        seen.deployer = await call(node, 'eth_getCode', '0x4e59b44847b379578588920ca78fbf26c0b4956c', 'latest')
        seen.someone = await call(node, 'eth_getAccountInfo', someone, 'latest')
        return seen
      }),
    )
    assert.deepEqual(got, want, flags.join(' '))
  }
})

for (const [writer, reader] of [['anvil', 'ledgerd'], ['ledgerd', 'anvil']]) {
  test(`${reader} continues the state file of ${writer}`, async (t) => {
    const file = join(dir, `${writer}.json`)
    const first = await programs[writer]('--dump-state', file)
    // The contract stores 7 in slot 3. Its code logs the block's number.
    const created = await call(first, 'eth_sendTransactionSync', { from, data: '0x600760035563435f5fa15f526004601cf3' })
    const contract = created.contractAddress
    await call(first, 'anvil_mine', '0x50')
    await call(first, 'anvil_setBalance', someone, '0xde0b6b3a7640000')
    await call(first, 'anvil_impersonateAccount', someone)
    await call(first, 'eth_sendTransactionSync', { from: someone, to: contract })
    const called = await call(first, 'eth_sendTransactionSync', { from, to: contract, gasPrice: '0x77359400' })
    const read = async (node) => ({
      head: (({ hash, number, timestamp }) => ({ hash, number, timestamp }))(await call(node, 'eth_getBlockByNumber', 'latest', false)),
      accounts: await Promise.all([from, someone, contract].map((account) => call(node, 'eth_getAccountInfo', account, 'latest'))),
      slot: await call(node, 'eth_getStorageAt', contract, '0x3', 'latest'),
      logs: (await call(node, 'eth_getLogs', { fromBlock: '0x52' })).map(({ address, topics, blockHash }) => ({ address, topics, blockHash })),
      receipts: (await Promise.all([created, called].map((r) => call(node, 'eth_getTransactionReceipt', r.transactionHash)))).map(
        ({ status, gasUsed, contractAddress, from, blockNumber }) => ({ status, gasUsed, contractAddress, from, blockNumber }),
      ),
    })
    const want = await read(first).finally(first.stop)
    assert.equal(want.logs.length, 2)

    const second = await programs[reader]('--load-state', file)
    t.after(second.stop)
    assert.deepEqual(await read(second), want)
    const { logs } = await call(second, 'eth_sendTransactionSync', { from, to: contract })
    assert.equal(Number(logs[0].topics[0]), Number(want.head.number) + 1)
  })
}
