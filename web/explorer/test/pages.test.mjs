// Every page of a development node, as a reader sees it.
//
// The shard opens every page in both themes at both widths. The gate opens each page once.

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { shardOnly, startNode } from '../../../test/clients/ledgerd.mjs'
import { encodeFunctionData, parseAbi } from 'viem'
import { audit, launch, missing, open, settled } from './browser.mjs'
import { client, script, Token } from './chain.mjs'

const multicall3 = '0xcA11bde05977b3631167028862bE2a173976CA11'
const maxFirstPage = 140 * 1024

const sizes = { desk: { width: 1440, height: 900 }, phone: { width: 390, height: 844 } }
const variants = [
  ['light', 'desk'],
  ['dark', 'phone'],
  ['dark', 'desk'],
  ['light', 'phone'],
]
const variantsOf = (i) => (process.env.LEDGERD_SCALE ? variants : [variants[i % variants.length]])

describe('the explorer of a development node', { skip: missing }, () => {
  let node, browser, chain, accounts, token, paid, failed

  before(async () => {
    node = await startNode()
    browser = await launch()
    chain = client(node.http)
    accounts = await chain.rpc('eth_accounts')
  })

  after(async () => {
    await browser?.close()
    await node?.stop()
  })

  test('the first page is small and fast, also without a single transaction', async () => {
    const page = await browser.newPage()
    const client = await page.context().newCDPSession(page)
    await client.send('Network.enable')
    let received = 0
    client.on('Network.loadingFinished', ({ encodedDataLength }) => (received += encodedDataLength))
    await page.goto(node.http)
    await page.getByText('Nothing has happened here yet.').waitFor()
    await settled(page)
    const painted = await page.evaluate(() => performance.getEntriesByName('first-contentful-paint')[0]?.startTime)
    console.log(`first page: ${(received / 1024).toFixed(1)} KiB, painted after ${Math.round(painted)} ms`)
    assert.ok(received > 10_000 && received <= maxFirstPage, `${received} bytes`)
    await page.close()
  })

  test('sends the first transaction, and shows it without a reload', async () => {
    const { page, close } = await open(browser, node.http, '/')
    await page.getByRole('button', { name: 'Send it from here' }).click()
    await page.getByRole('heading', { name: 'Latest transactions' }).waitFor()
    await page.locator('main tbody tr', { hasText: '1 ether' }).first().waitFor()
    await close()
  })

  test('a row that comes while somebody reads waits behind a button', async () => {
    const { page, close } = await open(browser, node.http, '/txs')
    const rows = page.locator('main tbody tr')
    await rows.first().waitFor()
    await rows.first().hover()
    const before = await rows.count()
    await chain.send({ from: accounts[1], to: accounts[2], value: '0x1' })
    await page.getByRole('button', { name: '1 new' }).click()
    await page.waitForFunction((n) => document.querySelectorAll('main tbody tr').length === n, before + 1)
    await close()
  })

  test('every page', async (t) => {
    await chain.register(Token)
    token = await chain.deploy(accounts[0], Token, 'Euro Token', 'EURT', 10n ** 24n)
    paid = await chain.call(accounts[0], token, Token, 'transfer', accounts[1], 5n * 10n ** 18n)
    failed = await chain.call(accounts[2], token, Token, 'transfer', accounts[1], 1n)
    assert.equal(failed.status, '0x0')
    const paths = {
      '/': 'orders this chain',
      '/blocks': 'Blocks',
      '/block/3': 'Block 3',
      '/txs': 'Transactions',
      [`/tx/${paid.transactionHash}`]: 'called transfer at',
      [`/tx/${failed.transactionHash}`]: 'It failed.',
      [`/address/${accounts[0]}`]: '',
      [`/address/${token}`]: '',
      [`/address/${token}?show=events`]: '',
      [`/address/${token}?show=code`]: '',
      [`/address/${token}?show=storage`]: '',
      '/contracts': 'Contracts',
      '/tokens': 'Tokens',
      [`/token/${token}`]: '',
      '/log': 'The shared log',
      '/log/3': 'The shared log',
      '/pool': 'Nothing waits',
      '/search?q=nothing': 'found for',
      '/nonsense': 'There is no such page.',
    }
    for (const [i, [path, heading]] of Object.entries(paths).entries()) {
      for (const [colorScheme, size] of variantsOf(i)) {
        await t.test(`${path.replace(/0x[0-9a-f]{20,}/, '…')}, ${colorScheme}, ${size}`, async () => {
          const { page, close } = await open(browser, node.http, path, { colorScheme, viewport: sizes[size] })
          await settled(page)
          assert.match(await page.locator('main h1').first().innerText(), new RegExp(heading))
          assert.equal(await page.locator('main [role=alert]').count(), 0, 'the page shows an error')
          await audit(page, path)
          await close()
        })
      }
    }
  })

  test('a transaction says what it did, and why it did nothing', async () => {
    const { page, close } = await open(browser, node.http, `/tx/${paid.transactionHash}`)
    await settled(page)
    const tree = page.getByRole('tree')
    await tree.getByRole('treeitem').nth(1).getByText('5.00').waitFor() // the token's units are known
    assert.match(await tree.innerText(), /transfer\([^]*5\.00\)[^]*→ true[^]*event\s+Transfer\(/)
    const moved = await page.locator('table', { hasText: 'What changed hands' }).innerText()
    assert.match(moved, /−5\.00[^]*\+5\.00[^]*Together\s+0\.00/)
    assert.match(await page.locator('#state').innerText(), /_balances\[[^]*\]\s+0\.00\s+5\.00\s+\+5\.00/)
    await page.goto(`${node.http}/tx/${failed.transactionHash}`)
    await page.getByText('ERC20InsufficientBalance').first().waitFor()
    await page.locator('dl', { hasText: 'needed' }).getByText('0.000000000000000001').waitFor() // in the token's units
    await page.getByRole('button', { name: 'Download the proof' }).click()
    await page.getByText('A development chain has no proofs').waitFor()
    await close()
  })

  test('transactions of one kind', async () => {
    const { page, close } = await open(browser, node.http, '/txs')
    await page.getByRole('button', { name: 'Failed' }).click()
    await page.waitForURL('**/txs?kind=failed')
    await page.locator(`a[href="/tx/${failed.transactionHash}"]`).first().waitFor({ state: 'attached' })
    assert.equal(await page.locator('main tbody tr').count(), 1)
    await page.getByRole('button', { name: 'New contracts' }).click()
    await page.getByText('creates').first().waitFor()
    assert.equal(await page.locator(`a[href="/tx/${paid.transactionHash}"]`).count(), 0)
    await page.goBack()
    await page.getByText('ERC20InsufficientBalance').first().waitFor()
    await close()
  })

  test('a function that nobody has named gets its name', async () => {
    const emitter = await chain.send({ from: accounts[0], data: '0x6002600c60003960026000f35b00' })
    const call = await chain.send({ from: accounts[0], to: emitter.contractAddress, data: encodeFunctionData({ abi: parseAbi(['function settle(uint256 lot)']), args: [7n] }) })
    const { page, close } = await open(browser, node.http, `/tx/${call.transactionHash}`)
    const facts = page.locator('#summary')
    await facts.getByRole('button', { name: 'Name this function' }).click()
    const field = facts.getByLabel('Signature of the function')
    await field.fill('settle(address)')
    await field.press('Enter')
    await facts.getByText(/not 0x/).waitFor()
    await field.fill('settle(uint lot)')
    await field.press('Enter')
    await page.getByRole('heading', { name: 'called settle at' }).waitFor()
    await facts.getByText('settle(7)').waitFor()
    await close()
  })

  test('a transaction with 500 calls', async () => {
    const multicall = parseAbi([
      'function aggregate3((address target, bool allowFailure, bytes callData)[] calls) payable returns ((bool success, bytes returnData)[])',
    ])
    const callData = encodeFunctionData({ abi: Token.abi, functionName: 'balanceOf', args: [accounts[0]] })
    const { transactionHash, status } = await chain.call(
      accounts[0],
      multicall3,
      { abi: multicall },
      'aggregate3',
      Array(500).fill({ target: token, allowFailure: false, callData }),
    )
    assert.equal(status, '0x1')
    const { page, close } = await open(browser, node.http, '/txs')
    await settled(page)
    await page.locator(`a[href="/tx/${transactionHash}"]`).first().waitFor({ state: 'attached' })
    const took = await page.evaluate(async (hash) => {
      const began = performance.now()
      document.querySelector(`a[href="/tx/${hash}"]`).click()
      const drawn = async (rows) => {
        while (document.querySelectorAll('[role=treeitem]').length < rows) await new Promise(requestAnimationFrame)
        return Math.round(performance.now() - began)
      }
      return [await drawn(40), await drawn(501)]
    }, transactionHash)
    console.log(`a transaction with 500 calls: a full window after ${took[0]} ms, all after ${took[1]} ms`)
    await close()
  })

  test('search, keys and the way back', async () => {
    const { page, close } = await open(browser, node.http, '/')
    await settled(page)
    await page.keyboard.press('/')
    await page.keyboard.type(paid.transactionHash)
    await page.keyboard.press('Enter')
    await page.waitForURL(`**/tx/${paid.transactionHash}`)
    await settled(page)
    await page.keyboard.press('g')
    await page.keyboard.press('b')
    await page.waitForURL('**/blocks')
    await page.locator('main tbody tr').first().waitFor()
    await page.keyboard.press('j')
    await page.keyboard.press('Enter')
    await page.waitForURL('**/block/*')
    await page.keyboard.press('?')
    await page.getByRole('dialog').waitFor()
    await page.keyboard.press('Escape')
    await page.goBack()
    await page.waitForURL('**/blocks')
    await close()
  })

  test('a block that does not exist yet opens by itself', async () => {
    const next = Number(await chain.rpc('eth_blockNumber')) + 1
    const { page, close } = await open(browser, node.http, `/block/${next}`)
    await page.getByRole('heading', { name: 'does not exist yet' }).waitFor()
    await chain.send({ from: accounts[1], to: accounts[2], value: '0x1' })
    await page.getByRole('heading', { name: `Block ${next} has 1 transaction` }).waitFor()
    await page.getByRole('button', { name: 'Verify this block' }).click()
    await page.getByText('Hashes and roots are right').waitFor()
    await close()
  })

  test('a transaction that waits for an earlier one', async () => {
    const nonce = Number(await chain.rpc('eth_getTransactionCount', accounts[5], 'latest'))
    const waiting = await chain.rpc('eth_sendTransaction', {
      from: accounts[5],
      to: accounts[6],
      value: '0x1',
      gas: '0x5208',
      nonce: `0x${(nonce + 1).toString(16)}`,
    })
    const { page, close } = await open(browser, node.http, `/tx/${waiting}`)
    await page.getByRole('heading', { name: 'Waiting in the pool' }).waitFor()
    await page.getByText('was not sent yet').waitFor()
    await page.goto(`${node.http}/pool`)
    await page.getByRole('heading', { name: '1 transaction waits' }).waitFor()
    await page.goto(`${node.http}/tx/${waiting}`)
    await chain.send({ from: accounts[5], to: accounts[6], value: '0x1' })
    await page.getByText('Included in block').waitFor()
    await close()
  })

  test('an atomic entry shows its parts and its outcome, and its transaction links to it', async () => {
    const pay = async () => {
      const nonce = await chain.rpc('eth_getTransactionCount', accounts[7], 'latest')
      return chain.rpc('eth_signTransaction', { from: accounts[7], to: accounts[8], value: '0x1', gas: '0x5208', gasPrice: '0x1', nonce })
    }
    const put = [{ requestPut: { key: btoa(script), value: btoa('paid') } }]
    const once = { compare: [{ key: btoa(script), target: 'VERSION', version: '0' }], success: put }
    const { lsn, results } = await chain.rpc('log_commit', { ledger: await pay(), kv: once })
    await assert.rejects(chain.rpc('log_commit', { ledger: await pay(), kv: once }), ({ data }) => data.class === 'conflict')

    const { page, close } = await open(browser, node.http, `/tx/${results.ledger.transactionHash}`)
    await page.getByRole('link', { name: 'atomic commit' }).click()
    await page.waitForURL(`**/log/${BigInt(lsn)}`)
    assert.match(await page.locator('tr[aria-current]').innerText(), /1 atomic commit; block \d+, 1 transaction\s+committed\s+kv: .*<img src=x.*\s+ledger: /)
    await page.goto(`${node.http}/log?app=kv`)
    await page.getByText('refused by kv', { exact: true }).waitFor()
    assert.match(await page.locator('main tbody tr').first().innerText(), /no block: 1 transaction skipped: /)
    await settled(page)
    await audit(page, 'atomic entries')
    await close()
  })

  test('lists on a long chain', { skip: shardOnly }, async () => {
    const paths = ['/', '/blocks', '/txs', '/txs?kind=failed', '/contracts', '/tokens', `/address/${accounts[0]}?show=txs`, `/token/${token}`]
    const times = async () => {
      const { page, close } = await open(browser, node.http, '/log')
      const all = {}
      for (const path of paths) {
        const began = performance.now()
        await page.goto(node.http + path)
        await page.locator('main tbody tr').first().waitFor({ state: 'attached' })
        all[path.replace(/0x[0-9a-f]{20,}/i, '…')] = Math.round(performance.now() - began)
      }
      await close()
      return all
    }
    await times() // fills the caches
    const before = await times()
    await chain.rpc('hardhat_mine', `0x${(100_000).toString(16)}`)
    const number = Number(await chain.rpc('eth_blockNumber'))
    console.log(`first row after ms, before and with ${number} blocks:`, before, await times())
  })

  test('the transfers of a token by day', async () => {
    await chain.rpc('evm_increaseTime', 2 * 86_400)
    await chain.call(accounts[0], token, Token, 'transfer', accounts[1], 1n)
    const { page, close } = await open(browser, node.http, `/token/${token}`)
    const days = page.getByRole('img', { name: 'transfers a day' })
    await days.waitFor()
    assert.equal(await days.locator('i').count(), 3)
    assert.match(await days.locator('i').nth(1).getAttribute('title'), /: 0$/)
    await page.getByText('newest day: 1').waitFor()
    await audit(page, 'the token')
    await close()
  })
})
