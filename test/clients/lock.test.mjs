// A contract that pays out after a certain time, such as Hardhat's sample, a vesting contract or an auction.
// Time passes on an idle chain. Each client estimates before it sends, so the estimate must run at the time of
// the next block.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { Contract, ContractFactory, JsonRpcProvider, Wallet, parseEther } from 'ethers'
import { createPublicClient, createWalletClient, defineChain, http } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { openProject } from './hardhat.mjs'
import { CHAIN_ID, accounts, shardOnly, startNetwork, startNode, within } from './node.mjs'

const arch = process.arch === 'x64' ? 'amd64' : process.arch
const cast = join(import.meta.dirname, `node_modules/@foundry-rs/cast-${process.platform}-${arch}/bin/cast`)

/** What solc makes of the contract: {abi, bytecode}. */
function compileLock() {
  const solc = createRequire(import.meta.url)('solc')
  const content = readFileSync(join(import.meta.dirname, 'hardhat/contracts/Lock.sol'), 'utf8')
  const settings = { evmVersion: 'osaka', outputSelection: { '*': { '*': ['abi', 'evm.bytecode.object'] } } }
  const out = JSON.parse(solc.compile(JSON.stringify({ language: 'Solidity', sources: { 'Lock.sol': { content } }, settings })))
  assert.equal(out.errors, undefined)
  const { abi, evm } = out.contracts['Lock.sol'].Lock
  return { abi, bytecode: `0x${evm.bytecode.object}` }
}

const { abi, bytecode } = compileLock()

const networks = {
  'ledgerd dev': async () => {
    const node = await startNode()
    return { url: node.http, key: accounts[0].privateKey, stop: node.stop }
  },
  'four members': async () => {
    const network = await startNetwork('--engine', 'raft')
    return { url: network.nodes[1].http, key: network.accounts[0].privateKey, stop: network.stop }
  },
}

for (const [name, start] of Object.entries(networks)) {
  const skip = name !== 'ledgerd dev' && shardOnly
  describe(`a lock on an idle chain: ${name}`, { skip }, () => {
    let network, provider, signer

    before(async () => {
      network = await start()
      provider = new JsonRpcProvider(network.url, CHAIN_ID, { staticNetwork: true, pollingInterval: 50, cacheTimeout: -1 })
      signer = new Wallet(network.key, provider)
    })

    /** Deploys a lock and returns its address when its time has come. The chain has no block since. */
    async function unlocked() {
      const unlockTime = Math.floor(Date.now() / 1000) + 4
      const lock = await new ContractFactory(abi, bytecode, signer).deploy(unlockTime, { value: parseEther('1') })
      await lock.waitForDeployment()
      await assert.rejects(lock.withdraw(), /You can't withdraw yet/)
      await sleep(1000 * (unlockTime + 1) - Date.now())
      assert.ok((await provider.getBlock('latest')).timestamp < unlockTime, 'somebody sent something')
      return lock.getAddress()
    }

    after(async () => {
      provider?.destroy()
      await network?.stop()
    })

    const empty = async (lock) => assert.equal(await provider.getBalance(lock), 0n)

    test('viem', async () => {
      const lock = await unlocked()
      const chain = defineChain({ id: CHAIN_ID, name: 'ledgerd', nativeCurrency: { name: 'Ether', symbol: 'ETH', decimals: 18 }, rpcUrls: { default: { http: [network.url] } } })
      const account = privateKeyToAccount(network.key)
      const client = createPublicClient({ chain, transport: http(), pollingInterval: 50 })
      const call = { address: lock, abi, functionName: 'withdraw', account }
      await client.simulateContract({ ...call, blockTag: 'pending' })
      const hash = await createWalletClient({ chain, account, transport: http() }).writeContract(call)
      assert.equal((await client.waitForTransactionReceipt({ hash })).status, 'success')
      await empty(lock)
    })

    test('ethers', async () => {
      const lock = await unlocked()
      const sent = await new Contract(lock, abi, signer).withdraw()
      assert.equal((await sent.wait()).status, 1)
      await empty(lock)
    })

    test('cast', async () => {
      const lock = await unlocked()
      const env = { ...process.env, ETH_RPC_URL: network.url, NO_COLOR: '1' }
      const run = async (...args) => (await promisify(execFile)(cast, args, { env, timeout: 30_000 })).stdout
      await run('call', '--block', 'pending', '--from', signer.address, lock, 'withdraw()')
      const receipt = JSON.parse(await run('send', '--json', '--private-key', network.key, lock, 'withdraw()'))
      assert.equal(receipt.status, '0x1')
      assert.match(await run('block', 'pending'), /number/)
      await empty(lock)
    })

    test('Ignition', { skip: shardOnly }, async () => {
      const lock = await unlocked()
      const project = openProject({ url: network.url, keys: [network.key], confirmations: 1, env: { LEDGERD_TEST_LOCK: lock } })
      const id = `lock-${name.replace(/\W/g, '-')}`
      try {
        await project.hardhat('build', '--quiet')
        await project.hardhat('ignition', 'deploy', 'ignition/modules/Withdrawal.js', '--network', 'ledgerd', '--deployment-id', id)
      } finally {
        project.close()
        rmSync(join(project.deployments, id), { recursive: true, force: true })
      }
      await empty(lock)
    })
  })
}

describe('a chain with a heartbeat', () => {
  let node, provider

  before(async () => {
    node = await startNode('--block-time', '1s', '--mixed-mining')
    provider = new JsonRpcProvider(node.http, CHAIN_ID, { staticNetwork: true, pollingInterval: 50, cacheTimeout: -1 })
  })

  after(async () => {
    provider?.destroy()
    await node?.stop()
  })

  test('ethers waits for a second confirmation', async () => {
    const signer = new Wallet(accounts[0].privateKey, provider)
    const sent = await signer.sendTransaction({ to: accounts[1].address, value: 1n })
    const receipt = await within(20_000, 'two confirmations', sent.wait(2))
    const next = await provider.getBlock(receipt.blockNumber + 1)
    assert.equal(next.transactions.length, 0)
  })

  test('Ignition deploys with its default settings', { skip: shardOnly }, async () => {
    const project = openProject({ url: node.http, keys: [accounts[2].privateKey] })
    try {
      await project.hardhat('build', '--quiet')
      const said = await project.hardhat('ignition', 'deploy', 'ignition/modules/Counters.js', '--network', 'ledgerd', '--deployment-id', 'heartbeat')
      assert.match(said, /successfully deployed/)
    } finally {
      project.close()
      rmSync(join(project.deployments, 'heartbeat'), { recursive: true, force: true })
    }
  })
})
