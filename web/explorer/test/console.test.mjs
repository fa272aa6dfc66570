// The pages of applications and members, on a network without a chain.
//
// LEDGERD_SHOTS  a folder for a picture of each page

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { binary, freePorts, startHome } from '../../../test/clients/ledgerd.mjs'
import { applications } from './applications.mjs'
import { audit, launch, missing, open, settled } from './browser.mjs'
import { client, rightToLeft, script } from './chain.mjs'

describe('the console of a network without a chain', { skip: missing }, () => {
  let folder, nodes, browser, url, apps
  const hostile = `/a'b"${script}${rightToLeft}.exe?x=1&y#%`

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
    const base = await freePorts(20)
    const init = ['testnet', 'init', '--dir', join(folder, 'net'), '--nodes', 2, '--engine', 'raft', '--base-port', base, '--chain=false', '--apps', 'counter,kv,topics,zookeeper']
    execFileSync(binary(folder), init.map(String))
    process.env.LEDGERD_APPS_EXPOSE = 'kv,topics,zookeeper'
    nodes = await Promise.all([startHome(join(folder, 'net/node0')), startHome(join(folder, 'net/node1'), '--without', 'counter')])
    url = nodes[0].http
    apps = applications(base)
    await apps.put(hostile, `${script}\nsecond line`)
    await Promise.all(Array.from({ length: 55 }, (_, i) => apps.put(`/pods/${String(i).padStart(2, '0')}`, `{"pod":${i}}`)))
    for (let i = 0; i < 5; i++) await apps.produce('orders', `order ${i}`)
    apps.python({ znodes: { '/vault/core/lock': 'held', '/vault/<img src=x onerror=alert(1)>': script, '/vault-2': '' }, offsets: [[script, 'orders', 2]] })
    browser = await launch()
  })

  after(async () => {
    await browser?.close()
    await Promise.all(nodes?.map((node) => node.stop()) ?? [])
    if (folder) rmSync(folder, { recursive: true, force: true })
  })

  let looks = 0
  /** Checks the page as it is, in the themes and widths in turn. */
  async function look(page, name) {
    await settled(page)
    const variants = ['light 1440', 'dark 390', 'dark 1440', 'light 390']
    for (const variant of process.env.LEDGERD_SCALE ? variants : [variants[looks++ % variants.length]]) {
      const [colorScheme, width] = variant.split(' ')
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize({ width: Number(width), height: 720 })
      if (process.env.LEDGERD_SHOTS) await page.screenshot({ path: join(process.env.LEDGERD_SHOTS, `${name}-${colorScheme}-${width}.png`) })
      await audit(page, `${name}, ${variant}`)
    }
    await page.setViewportSize({ width: 1440, height: 900 })
    assert.equal(await page.locator('main img, main script').count(), 0)
  }
  const row = (page, table, text) => page.getByRole('table', { name: table }).getByRole('row', { name: text })

  test('the first page has rates, and the reason of another member', async () => {
    await apps.put('/now', '')
    const { page, close } = await open(browser, url, '/')
    await page.getByRole('heading', { name: 'Raft orders this log. One of two members is in step.' }).waitFor()
    await row(page, 'Applications', /^counter .* stopped on node1$/).waitFor()
    await row(page, 'Members', /^node1 .*v\d\S* [\d.]+ [MGT]B none partly stopped$/).waitFor()
    await row(page, 'Members', /counter: .*the node was started without it/).waitFor()
    await page.getByRole('heading', { name: 'The network survives no more failures.' }).waitFor()
    await page.getByText('It is not ready on node1.').waitFor()
    await page.getByRole('heading', { name: 'Nothing is proven restorable.' }).waitFor()
    const busy = row(page, 'Applications', /^kv (?!0\.0)[\d.]+ [\d.]+ KB of 2\.1 GB runs on 2 of 2$/)
    while ((await busy.count()) === 0) await apps.put('/now', '').then(() => page.waitForTimeout(200))
    assert.deepEqual(await page.getByRole('navigation', { name: 'Pages' }).getByRole('link').allInnerTexts(), ['Overview', 'Data', 'Log'])
    await look(page, 'overview')
    await close()
  })

  test('keys', async () => {
    const { page, close } = await open(browser, url, '/keys')
    await page.getByRole('link', { name: '/pods/00' }).waitFor()
    await look(page, 'keys')
    await page.getByRole('link', { name: /\\u\{202e\}\.exe/ }).click()
    await page.locator('pre').waitFor()
    await page.reload()
    assert.equal(await page.locator('pre').innerText(), `${script}\nsecond line`)
    await page.getByLabel('Prefix').fill('/pods/')
    await page.keyboard.press('Enter')
    await page.getByRole('link', { name: 'Further keys' }).click()
    await page.getByRole('link', { name: '/pods/54' }).waitFor()
    assert.equal(await page.locator('main tbody tr').count(), 5)
    await close()
  })

  test('znodes', async () => {
    const { page, close } = await open(browser, url, '/znodes')
    await page.getByRole('link', { name: 'vault', exact: true }).click()
    await page.getByRole('link', { name: 'core' }).waitFor()
    assert.deepEqual(await page.locator('main tbody a').allInnerTexts(), ['<img src=x onerror=alert(1)>', 'core'])
    await look(page, 'znodes')
    await page.getByRole('link', { name: 'core' }).click()
    await page.getByRole('link', { name: 'lock' }).click()
    await page.locator('pre', { hasText: 'held' }).waitFor()
    await close()
  })

  test('topics, their groups, and a query', async () => {
    const { page, close } = await open(browser, url, '/topics')
    await row(page, 'Topics', /^orders 1 5 /).waitFor()
    await row(page, 'Groups', `${script} orders Empty 0 3`).waitFor()
    await look(page, 'topics')
    const asked = []
    page.on('request', (request) => asked.push(request.postData() ?? ''))
    await page.getByRole('link', { name: 'orders' }).click()
    await page.getByLabel('Statement').waitFor()
    assert.ok(!asked.some((body) => body.includes('topics.messages')), 'a link has run its statement')
    await page.getByRole('button', { name: 'Run' }).click()
    await page.getByText('5 rows, in').waitFor()
    await look(page, 'query')
    for (const [sql, refusal] of [
      ['DELETE FROM kv.current', /only reads/],
      ['SELECT * FROM counter.counters', /apps\.expose/],
    ]) {
      await page.getByLabel('Statement').fill(sql)
      await page.keyboard.press('Control+Enter')
      await page.getByRole('alert').getByText(refusal).waitFor()
    }
    await page.goto(`${url}/query`)
    await page.getByRole('button', { name: 'Run' }).click()
    await page.getByRole('row', { name: 'topics partitions' }).waitFor()
    await close()
  })

  test('a page of another origin runs no query', async () => {
    const ask = async (site) => {
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'sql_query', params: ['SELECT 1'] })
      return (await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json', 'sec-fetch-site': site }, body })).json()
    }
    assert.deepEqual((await ask('same-origin')).result.rows, [['1']])
    assert.equal((await ask('cross-site')).error.code, 4100)
  })

  test('the log counts up to its tail, and folds ticks', async () => {
    const { page, close } = await open(browser, url, '/log')
    for (const seconds of [2, 3, 4, 5, 6]) await apps.lease(seconds)
    await page.getByText(/^\d+ ticks of the clock, from entry/).first().waitFor()
    const tail = Number(await client(url).rpc('log_tail'))
    await page.waitForFunction((least) => parseInt(/[\d,]+(?= entries so far)/.exec(document.body.innerText)[0].replace(',', '')) >= least, tail - 1)
    await look(page, 'log')
    await close()
  })

  test('the first page says that there is no quorum', async () => {
    await nodes.pop().stop()
    const { page, close } = await open(browser, url, '/')
    await page.getByRole('heading', { name: /This node has no quorum, so writes fail/ }).waitFor()
    await page.getByText(/missing: node1/).waitFor()
    await look(page, 'no-quorum')
    await close()
  })
})
