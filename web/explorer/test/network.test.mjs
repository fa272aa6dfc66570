// What changes under a reader: the engine of a network, a node that ends, a chain that begins anew, and a node that wants a token.

import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { privateKeyToAccount } from 'viem/accounts'
import { binary, freePorts, startHome, startNetwork, startNode } from '../../../test/clients/ledgerd.mjs'
import { audit, launch, missing, open, settled } from './browser.mjs'
import { client } from './chain.mjs'

describe('a network', { skip: missing }, () => {
  let network, browser, folder

  before(async () => {
    network = await startNetwork('--engine', 'raft')
    browser = await launch()
    folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
  })

  after(async () => {
    await browser?.close()
    await network?.stop()
    if (folder) rmSync(folder, { recursive: true, force: true })
  })

  test('changes its engine while somebody looks at the log', async () => {
    const url = network.nodes[1].http
    const account = privateKeyToAccount(network.accounts[0].privateKey)
    const chain = client(url)
    const pay = async (nonce) =>
      chain.receipt(
        await chain.rpc(
          'eth_sendRawTransaction',
          await account.signTransaction({ chainId: 1337, nonce, to: account.address, value: 1n, gas: 21_000n, gasPrice: 0n }),
        ),
      )
    await pay(0)
    const log = await open(browser, url, '/log')
    const overview = await open(browser, url, '/')
    await log.page.getByText('Epoch 1 is ordered by Raft').waitFor()
    await overview.page.getByRole('heading', { name: 'Raft orders this chain. All four members are in step.' }).waitFor()

    await promisify(execFile)(binary(folder), [
      'log',
      'reconfigure',
      '--engine',
      'comet',
      '--zone',
      'node0=east',
      '--key',
      join(network.folder, 'admin.key'),
      '--rpc',
      network.nodes[0].http,
    ])
    await log.page.getByText('Epoch 2 is ordered by CometBFT, which needs 3 of 4 members').waitFor()
    await log.page.getByText('1 member down or lying').waitFor()
    await log.page.getByText('node0 in east').waitFor()
    await log.page.getByText('Seal of epoch 1.').waitFor()
    await log.page.getByRole('link', { name: 'Epoch 2, comet' }).waitFor()
    await overview.page.getByRole('heading', { name: 'CometBFT orders this chain' }).waitFor()
    await pay(1)
    await log.page.getByText('Epoch 2, comet begins with entry').waitFor()
    await audit(log.page, 'the log after a switch')
    await log.close()
    await overview.close()
  })

  test('gives the proof of a transaction, once it has a notary', async () => {
    const ledgerd = async (...args) => (await promisify(execFile)(binary(folder), args)).stdout
    const url = network.nodes[1].http
    const account = privateKeyToAccount(network.accounts[1].privateKey)
    const signed = await account.signTransaction({ chainId: 1337, nonce: 0, to: account.address, value: 1n, gas: 21_000n, gasPrice: 0n })
    const { transactionHash } = await client(url).rpc('eth_sendRawTransactionSync', signed)
    const { page, close } = await open(browser, url, `/tx/${transactionHash}`)
    const click = (what) => page.getByRole('button', { name: `Download the ${what}` }).click()
    await click('proof')
    await page.getByText('This network has no notary yet.').waitFor()
    await audit(page, 'a proof without a notary')

    await ledgerd('log', 'reconfigure', '--apps', '+notary', '--key', join(network.folder, 'admin.key'), '--rpc', url)
    await ledgerd('notary', 'receipt', '--tx', transactionHash, '--rpc', url) // waits for the first signatures
    const download = async (what, name) => {
      const [file] = await Promise.all([page.waitForEvent('download'), click(what)])
      assert.equal(file.suggestedFilename(), name)
      return file.path()
    }
    const [proof, policy] = [await download('proof', `${transactionHash}.tlog-proof`), await download('policy', 'network.policy')]
    assert.match(await ledgerd('notary', 'verify', proof, '--policy', policy), new RegExp(transactionHash))

    for (const [code, sentence] of [
      [-32002, 'The proof still waits for signatures.'],
      [4100, 'You may not download proofs here.'],
    ]) {
      await page.route(`${url}/`, (route) =>
        route.request().postData()?.includes('notary_') ? route.fulfill({ json: [{ id: 0, error: { code, message: 'refused' } }] }) : route.continue(),
      )
      await click('proof')
      await page.getByText(sentence).waitFor()
    }
    await close()
  })

  test('shows a request that waits for a signature', async () => {
    const ledgerd = async (...args) => (await promisify(execFile)(binary(folder), args)).stdout.trim()
    const [first, second] = [join(network.folder, 'admin.key'), join(folder, 'second.key')]
    const reconfigure = (...flags) => ledgerd('log', 'reconfigure', '--key', first, '--rpc', network.nodes[0].http, ...flags)
    await reconfigure('--admin', `first=${await ledgerd('keys', 'show', first)}`, '--admin', `second=${await ledgerd('keys', 'new', second)}`, '--threshold', '2')
    const { hash } = JSON.parse(await reconfigure('--apps', '+counter', '--propose', '--json'))
    const { page, close } = await open(browser, network.nodes[1].http, '/log')
    await page.getByText('application added: counter').waitFor()
    await page.getByText('first; 2 must sign').waitFor()
    await audit(page, 'a waiting request')
    await ledgerd('requests', 'decline', hash, '--key', second, '--rpc', network.nodes[2].http)
    await page.getByText('Declined by').waitFor()
    await close()
  })
})

describe('a node', { skip: missing }, () => {
  let browser

  before(async () => (browser = await launch()))
  after(() => browser?.close())

  test('ends, and begins anew with another chain', async () => {
    const address = `127.0.0.1:${await freePorts(1)}`
    let node = await startNode('--http', address)
    try {
      const chain = client(node.http)
      const [alice, bob] = await chain.rpc('eth_accounts')
      for (let i = 0; i < 3; i++) await chain.send({ from: alice, to: bob, value: '0x1' })
      const { page, close } = await open(browser, node.http, '/block/2', {
        allowed: [/ERR_CONNECTION_REFUSED|ERR_EMPTY_RESPONSE|ERR_CONNECTION_RESET|WebSocket/],
      })
      await settled(page)
      await node.stop()
      await page.getByText('No answer from this node since').waitFor()
      await page.getByRole('heading', { name: 'Block 2 has 1 transaction' }).waitFor()
      node = await startNode('--http', address)
      await page.getByText('This chain began anew.').waitFor()
      assert.equal(await page.getByText('No answer from this node since').count(), 0)
      await page.getByRole('link', { name: 'Overview' }).last().click()
      await page.getByText('Nothing has happened here yet.').waitFor()
      await close()
    } finally {
      await node.stop()
    }
  })

  test('wants a token, and changes it into a session', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
    const home = join(folder, 'chain')
    execFileSync(binary(folder), ['init', '--home', home, '--apps', 'access'])
    writeFileSync(join(home, 'config.toml'), '[rpc]\nlisten = "127.0.0.1:0"\n[metrics]\nlisten = ""\n')
    const node = await startHome(home)
    const add = ['clients', 'add', 'browser', 'ledger:read', 'log:read', '--home', home, '--rpc', node.http]
    try {
      const { page, close } = await open(browser, node.http, '/', { allowed: [/401|WebSocket/] })
      await page.getByRole('heading', { name: 'This node serves its members only.' }).waitFor()
      await audit(page, 'signing in')
      await page.getByLabel('Token').fill('nonsense')
      await page.getByRole('button', { name: 'Sign in' }).click()
      await page.getByRole('alert').getByText('✕').waitFor()
      await page.getByLabel('Token').fill(execFileSync(binary(folder), add, { encoding: 'utf8' }).trim())

      // The page keeps asking meanwhile. The refusal of one such request arrives only after the sign-in.
      const refused = Promise.withResolvers()
      await page.route(`${node.http}/`, (route) => (route.request().postData()?.includes('log_segments') ? refused.resolve(route) : route.continue()))
      const late = await refused.promise
      await page.getByRole('button', { name: 'Sign in' }).click()
      await page.getByLabel('Token').waitFor({ state: 'detached' })
      await page.route(`${node.http}/`, (route) => route.continue())
      await late.fulfill({ status: 401 })
      await page.getByRole('heading', { name: 'This node orders this chain alone.' }).waitFor()
      await close()
    } finally {
      await node.stop()
      rmSync(folder, { recursive: true, force: true })
    }
  })
})
