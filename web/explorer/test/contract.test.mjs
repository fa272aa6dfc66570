// Reading and writing a contract from its page, and contracts that try to trick the reader.

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { startNode } from '../../../test/clients/ledgerd.mjs'
import { audit, launch, missing, open, settled } from './browser.mjs'
import { client, reverting, rightToLeft, script, Token } from './chain.mjs'

describe('a contract', { skip: missing }, () => {
  let node, browser, chain, alice, bob, token

  before(async () => {
    node = await startNode()
    browser = await launch()
    chain = client(node.http)
    ;[alice, bob] = await chain.rpc('eth_accounts')
    token = await chain.deploy(alice, Token, 'Gold', 'GLD', 10n ** 24n)
  })

  after(async () => {
    await browser?.close()
    await node?.stop()
  })

  const field = (page, name) => page.locator('main').getByLabel(new RegExp(`^${name} `))

  test('is read and written from its page', async () => {
    const { page, close } = await open(browser, node.http, `/address/${token}`)
    const balance = page.locator('form.fn', { hasText: 'balanceOf' })
    await balance.locator('input').fill(bob)
    await balance.getByRole('button', { name: 'Read' }).click()
    await balance.getByRole('status').getByText('0.00').waitFor()

    await page.getByRole('link', { name: 'transfer', exact: true }).click()
    await field(page, 'to').fill(bob)
    await field(page, 'amount').fill('12,500.5')
    await page.getByText('is sent as 12500500000000000000000').waitFor()
    await page.getByText('If it were sent now it would succeed.').waitFor()
    await page.getByRole('button', { name: 'Send', exact: true }).click()
    await page.getByText(/is in block \d+/).waitFor()
    await balance.getByRole('button', { name: 'Read' }).click()
    await balance.getByRole('status').getByText('12,500.50').waitFor()

    await field(page, 'amount').fill('9,999,999')
    await page.getByText('If it were sent now it would fail.').waitFor()
    await page
      .getByText(/ERC20InsufficientBalance/)
      .first()
      .waitFor()
    await field(page, 'to').fill('bob')
    await page.getByText('"bob" is not an address').waitFor()
    await audit(page, 'the contract')
    await close()
  })

  test('shows its past', async () => {
    const { page, close } = await open(browser, node.http, `/address/${token}`)
    await page.getByLabel('at block').fill('1')
    await page.getByLabel('at block').press('Enter')
    await page.waitForURL('**at=1')
    const balance = page.locator('form.fn', { hasText: 'balanceOf' })
    await balance.locator('input').fill(bob)
    await balance.getByRole('button', { name: 'Read' }).click()
    await balance.getByRole('status').getByText('0.00').waitFor()
    await close()
  })

  test('is written with a wallet, once that has the chain of the node', async () => {
    const { page, close } = await open(browser, 'about:blank', '')
    await page.addInitScript(fakeWallet, { url: node.http, account: bob })
    await page.goto(`${node.http}/address/${token}?fn=approve(address,uint256)`)
    await page.getByRole('button', { name: 'Connect Paper Wallet' }).click()
    await page.getByLabel('Sender').getByText('in Paper Wallet').waitFor({ state: 'attached' })
    await field(page, 'spender').fill(alice)
    await field(page, 'amount').fill('3')
    await page.getByRole('button', { name: 'Add chain 1337 to Paper Wallet' }).click()
    await page.getByRole('button', { name: 'Send', exact: true }).click()
    await page.getByText(/is in block \d+/).waitFor()
    await page.close()
    await close().catch(() => {})
    const data = `0xdd62ed3e${bob.slice(2).padStart(64, '0')}${alice.slice(2).padStart(64, '0')}`
    assert.equal(BigInt(await chain.rpc('eth_call', { to: token, data }, 'latest')), 3n * 10n ** 18n)
  })

  test('cannot run anything, nor turn the text around it', async () => {
    const name = `${script}${rightToLeft}gold`
    const hostile = await chain.deploy(alice, Token, name, name, 10n ** 24n)
    const paid = await chain.call(alice, hostile, Token, 'transfer', bob, 1n)
    const { contractAddress: stubborn } = await chain.send({ from: alice, data: reverting(name) })
    const failed = await chain.send({ from: alice, to: stubborn, data: '0x12345678' })
    assert.equal(failed.status, '0x0')
    await chain.rpc('ledger_setName', hostile, name)
    await chain.rpc('ledger_setContract', stubborn, name, [
      { type: 'function', name, inputs: [{ name, type: 'uint256' }], outputs: [], stateMutability: 'nonpayable' },
    ])
    const paths = [
      '/',
      '/txs',
      '/tokens',
      '/contracts',
      `/search?q=${encodeURIComponent(name)}`,
      `/address/${hostile}`,
      `/address/${hostile}?show=events`,
      `/token/${hostile}`,
      `/tx/${paid.transactionHash}`,
      `/tx/${failed.transactionHash}`,
      `/address/${stubborn}`,
    ]
    const { page, close } = await open(browser, node.http, `/tx/${failed.transactionHash}`)
    await page.getByText('<img src=x onerror=alert(1)>').first().waitFor()
    await page.getByText('\\u{202e}').first().waitFor()
    for (const path of paths) {
      await page.goto(node.http + path)
      await settled(page)
      const text = await page.locator('body').innerText()
      assert.ok(!text.includes(rightToLeft), `${path} contains a direction mark`)
      assert.equal(await page.locator('main img, main script').count(), 0, path)
    }
    await close()
  })
})

/** A wallet (EIP-6963) that begins on another chain. The node signs for it. */
function fakeWallet({ url, account }) {
  let chainId = '0x1'
  const provider = {
    async request({ method, params }) {
      if (method === 'eth_requestAccounts') return [account]
      if (method === 'eth_chainId') return chainId
      if (method === 'wallet_addEthereumChain') return null
      if (method === 'wallet_switchEthereumChain') {
        chainId = params[0].chainId
        return null
      }
      if (chainId !== '0x539') throw new Error('another chain')
      const response = await fetch(url, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }),
      })
      return (await response.json()).result
    },
  }
  const announce = () => dispatchEvent(new CustomEvent('eip6963:announceProvider', { detail: { info: { uuid: 'paper', name: 'Paper Wallet' }, provider } }))
  addEventListener('eip6963:requestProvider', announce)
}
