// A development node that continues another chain, behind each of the nodes that people have: Anvil, geth
// and ledgerd itself. Anvil's own fork of the same chain has the right answers.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, test } from 'node:test'
import { Contract, ContractFactory, JsonRpcProvider, NonceManager, Wallet } from 'ethers'
import { createPublicClient, createTestClient, http } from 'viem'
import { Token, accounts, post, startNode, within } from './node.mjs'

const [alice, bob] = accounts
const geth = process.env.GETH
const forking = { skip: process.env.LEDGERD_URL && 'the node is not ours' }

/** Starts Anvil on a free port. */
async function startAnvil(...args) {
  const folder = join(import.meta.dirname, 'node_modules/@foundry-rs')
  const platform = readdirSync(folder).find((name) => name.startsWith('anvil-'))
  return listen(join(folder, platform, 'bin/anvil'), ['--port', '0', ...args], 'stdout', /^Listening on (\S+)/)
}

async function listen(program, args, stream, pattern) {
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const ended = once(child, 'exit')
  child[stream === 'stdout' ? 'stderr' : 'stdout'].resume()
  const listening = new Promise((resolve) => {
    createInterface(child[stream]).on('line', (line) => {
      const match = pattern.exec(line)
      if (match) resolve(`http://${match[1]}`)
    })
  })
  return { http: await within(20_000, `the address of ${program}`, listening), stop: () => (child.kill('SIGTERM'), ended) }
}

async function call(url, method, ...params) {
  const { result, error } = await post(url, { jsonrpc: '2.0', id: 1, method, params })
  assert.equal(error, undefined, `${method} ${JSON.stringify(params)}: ${error?.message}`)
  return result
}

const upstreams = {
  anvil: () => startAnvil('--chain-id', '4242'),
  ledgerd: () => startNode('--chain-id', '4242', '--kv', ''),
}
if (geth && existsSync(geth)) {
  // It signs for an account of its own, which funds ours.
  upstreams.geth = async () => {
    const node = await listen(geth, ['--dev', '--http', '--http.port', '0', '--port', '0', '--authrpc.port', '0', '--ipcdisable', '--http.api', 'eth,web3,net,debug'], 'stderr', /HTTP server started\s+endpoint=(\S+)/)
    const [funded] = await call(node.http, 'eth_accounts')
    await call(node.http, 'eth_sendTransaction', { from: funded, to: alice.address, value: '0x3635c9adc5dea00000' })
    while (BigInt(await call(node.http, 'eth_getBalance', alice.address, 'latest')) === 0n) await new Promise((resolve) => setTimeout(resolve, 20))
    return node
  }
} else {
  test('a fork of geth', { skip: 'runs in .ci/shard clients' }, () => {})
}

for (const [name, start] of Object.entries(upstreams)) {
  test(`a fork of ${name}`, forking, async (t) => {
    const upstream = await start()
    t.after(() => upstream.stop())
    const provider = new JsonRpcProvider(upstream.http, undefined, { cacheTimeout: -1, pollingInterval: 50 })
    t.after(() => provider.destroy())
    const wallet = new NonceManager(new Wallet(alice.privateKey, provider))
    const token = await new ContractFactory(Token.abi, Token.bytecode, wallet).deploy('Token', 'TOK', 1000n)
    await token.waitForDeployment()
    const address = await token.getAddress()
    const sent = await (await token.transfer(bob.address, 100n)).wait()

    const fork = await startNode('--kv', '', '--fork-url', upstream.http)
    t.after(() => fork.stop())
    const anvil = await startAnvil('--fork-url', upstream.http)
    t.after(() => anvil.stop())
    await (await token.transfer(bob.address, 1n)).wait() // later than the forks

    const same = async (method, ...params) => {
      const [ours, theirs] = await Promise.all([call(fork.http, method, ...params), call(anvil.http, method, ...params)])
      assert.deepEqual(ours, theirs, `${method} ${JSON.stringify(params)}`)
      return ours
    }
    await same('eth_chainId')
    await same('eth_blockNumber')
    await same('eth_getTransactionCount', alice.address, 'latest')
    await same('eth_getCode', address, 'latest')
    await same('eth_getBalance', bob.address, '0x1')
    assert.equal((await call(fork.http, 'eth_getTransactionReceipt', sent.hash)).blockHash, sent.blockHash)
    const block = await call(fork.http, 'eth_getBlockByNumber', 'latest', false)
    assert.equal(block.hash, (await call(upstream.http, 'eth_getBlockByNumber', block.number, false)).hash)

    const own = new JsonRpcProvider(fork.http, undefined, { cacheTimeout: -1, pollingInterval: 50 })
    t.after(() => own.destroy())
    const copy = new Contract(address, Token.abi, new NonceManager(new Wallet(bob.privateKey, own)))
    assert.equal(await copy.balanceOf(bob.address), 100n)
    const client = createTestClient({ mode: 'anvil', transport: http(fork.http) })
    const id = await client.snapshot()
    const receipt = await (await copy.transfer(alice.address, 40n)).wait()
    assert.equal(receipt.blockNumber, Number(block.number) + 1)
    assert.equal(await copy.balanceOf(bob.address), 60n)
    assert.equal(await copy.balanceOf(bob.address, { blockTag: Number(block.number) }), 100n)
    const transfers = await copy.queryFilter('Transfer', 0)
    assert.deepEqual(transfers.map((log) => log.args[2]), [1000n, 100n, 40n], 'logs of both chains')
    await client.revert({ id })
    assert.equal(await copy.balanceOf(bob.address), 100n)
    await client.impersonateAccount({ address })
    await client.setBalance({ address, value: 10n ** 18n })
    await call(fork.http, 'eth_sendTransaction', { from: address, to: bob.address, value: '0x1' })
    await client.mine({ blocks: 1000, interval: 12 })
    const reader = createPublicClient({ transport: http(fork.http) })
    assert.equal(await reader.getBlockNumber(), BigInt(block.number) + 1001n)

    await client.reset({ jsonRpcUrl: upstream.http, blockNumber: BigInt(block.number) - 1n })
    assert.equal(await copy.balanceOf(bob.address), 0n)
    await client.reset()
    assert.equal(await reader.getBlockNumber({ cacheTime: 0 }), 0n)
  })
}
