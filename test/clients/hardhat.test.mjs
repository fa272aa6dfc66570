// ledgerd as Hardhat 3 and Ignition see it.

import assert from 'node:assert/strict'
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { Contract, JsonRpcProvider } from 'ethers'
import { openProject } from './hardhat.mjs'
import { CHAIN_ID, accounts, shardOnly, startDev } from './node.mjs'

const [alice, bob] = accounts

let node, project

before(async () => {
  node = await startDev()
  project = openProject({ url: node.http, keys: [alice.privateKey, bob.privateKey] })
})

after(async () => {
  await node?.stop()
  project?.close()
})

const hardhat = (...args) => project.hardhat(...args)

test('compile, and deploy a module with Ignition', async () => {
  rmSync(deployments(), { recursive: true, force: true })
  await hardhat('build', '--quiet')
  const said = await hardhat('ignition', 'deploy', 'ignition/modules/Counters.js', '--network', 'ledgerd', '--deployment-id', 'here')
  assert.match(said, /successfully deployed/)
  const deployed = JSON.parse(readFileSync(join(deployments(), 'deployed_addresses.json'), 'utf8'))
  const { abi } = JSON.parse(readFileSync(join(project.dir, 'artifacts/contracts/Counter.sol/Counter.json'), 'utf8'))
  const provider = new JsonRpcProvider(node.http, CHAIN_ID, { staticNetwork: true })
  for (const id of ['First', 'Second']) {
    assert.equal(await new Contract(deployed[`Counters#${id}`], abi, provider).count(), 42n, id)
  }
  // A second run has nothing left to do.
  const nonce = await provider.getTransactionCount(alice.address)
  await hardhat('ignition', 'deploy', 'ignition/modules/Counters.js', '--network', 'ledgerd', '--deployment-id', 'here')
  assert.equal(await provider.getTransactionCount(alice.address), nonce)
  provider.destroy()
})

test('a script sends with the accounts of the configuration', async () => {
  const said = JSON.parse((await hardhat('run', 'scripts/use.js', '--network', 'ledgerd')).trim().split('\n').at(-1))
  assert.equal(said.from.toLowerCase(), alice.address.toLowerCase())
  assert.equal(BigInt(said.chainId), BigInt(CHAIN_ID))
  assert.equal(said.receipt.status, '0x1')
  assert.equal(said.receipt.to, bob.address.toLowerCase())
})

test('the network helpers set time and accounts, and return to a fixture', async () => {
  assert.match(await hardhat('run', 'scripts/helpers.js', '--network', 'ledgerd'), /^ok$/m)
})

const suite = (...args) => ['--config', 'suite.config.js', 'test', 'mocha', ...args]

test('a suite with ethers and viem passes on localhost, with the command of the guide', async (t) => {
  const own = await startDev('--manner', 'hardhat')
  const other = openProject({ url: own.http, keys: [], env: { LEDGERD_TEST_OUT: project.dir } }) // compiled already
  t.after(() => own.stop().then(other.close))
  assert.match(await other.hardhat(...suite('--network', 'localhost')), /10 passing/)
})

for (const [name, args] of [['plain dev', ['--network', 'localhost']], ['Hardhat Network', []]]) {
  test(`the suite passes on ${name}`, { skip: shardOnly }, async () => assert.match(await hardhat(...suite(...args)), /10 passing/))
}

const deployments = () => join(project.deployments, 'here')
after(() => rmSync(deployments(), { recursive: true, force: true }))
