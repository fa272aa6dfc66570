// The pages of applications and members, on a network without a chain.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { binary, freePorts, startHome } from '../../../test/clients/ledgerd.mjs'
import { applications } from './applications.mjs'
import { launch, look, missing, open, row, settled } from './browser.mjs'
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
    nodes = await Promise.all([startHome(join(folder, 'net/node0')), startHome(join(folder, 'net/node1'), '--without', 'counter,zookeeper')])
    url = nodes[0].http
    apps = applications(base)
    await apps.put(hostile, `${script}\nsecond line`)
    await Promise.all(Array.from({ length: 55 }, (_, i) => apps.put(`/pods/${String(i).padStart(2, '0')}`, `{"pod":${i}}`)))
    for (let i = 0; i < 5; i++) await apps.produce('orders', `order ${i}`)
    await apps.createTopic('payments', 2)
    for (let i = 0; i < 120; i++) await apps.produce('payments?partition=0', `payment ${i}`)
    for (const value of [script, Buffer.from([0xff, 0])]) await apps.produce('payments?partition=1', value)
    apps.python({ znodes: { '/vault/core/lock': 'held', '/vault/<img src=x onerror=alert(1)>': script, '/vault-2': '' }, offsets: [[script, 'orders', 2]] })
    browser = await launch()
  })

  after(async () => {
    await browser?.close()
    await Promise.all(nodes?.map((node) => node.stop()) ?? [])
    if (folder) rmSync(folder, { recursive: true, force: true })
  })

  test('the first page has rates, and the reason of another member', async () => {
    await apps.put('/now', '')
    const { page, close } = await open(browser, url, '/')
    await page.getByRole('heading', { name: 'Raft orders this log. One of two members is in step.' }).waitFor()
    await row(page, 'Applications', /^counter .* stopped on node1$/).waitFor()
    await row(page, 'Members', /^node1 .*v\d\S* [\d.]+ [MGT]B none partly stopped$/).waitFor()
    await row(page, 'Members', /counter: .*the node was started without it/).waitFor()
    await page.getByRole('heading', { name: 'The network survives no more failures.' }).waitFor()
    await page.getByText('It is not ready on node1.').first().waitFor()
    await page.getByRole('heading', { name: 'Nothing is proven restorable.' }).waitFor()
    const busy = row(page, 'Applications', /^kv (?!0\.0)[\d.]+ [\d.]+ KB of 2\.1 GB runs on 2 of 2$/)
    while ((await busy.count()) === 0) await apps.put('/now', '').then(() => page.waitForTimeout(200))
    assert.deepEqual(await page.getByRole('navigation', { name: 'Pages' }).getByRole('link').allInnerTexts(), ['Overview', 'Data', 'Network', 'Log'])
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

  test('topics and their groups', async () => {
    const { page, close } = await open(browser, url, '/topics')
    await row(page, 'Topics', /^orders 1 5 /).waitFor()
    await row(page, 'Groups', `${script} orders Empty 0 3`).waitFor()
    await look(page, 'topics')
    await page.getByLabel('Name').fill('ORD')
    await page.keyboard.press('Enter')
    await row(page, 'Topics', /^payments /).waitFor({ state: 'detached' })
    await page.getByRole('table', { name: 'Topics' }).getByRole('link', { name: 'orders' }).click()
    await row(page, 'Groups', `${script} Empty 0 0 2 3`).waitFor()
    await close()
  })

  test('a topic opens with its newest messages, and can be searched', async () => {
    const { page, close } = await open(browser, url, '/topics?topic=payments')
    const values = () => page.getByRole('table', { name: 'Messages' }).locator('td.cut').allInnerTexts()
    const search = async (text) => {
      await page.getByLabel('Text').fill(text)
      await page.keyboard.press('Enter')
    }
    await row(page, 'Partitions', /^0 0 120 /).waitFor()
    await row(page, 'Messages', 'payment 119').waitFor()
    assert.deepEqual((await values()).slice(0, 4), ['\\xff00', script, 'payment 119', 'payment 118'])
    await apps.produce('payments?partition=1&key=k', 'Größe')
    await row(page, 'Messages', /^1 2 .* k Größe 7 B$/).waitFor()
    await look(page, 'topic')

    await page.getByLabel('Partition', { exact: true }).selectOption('0')
    await page.getByRole('link', { name: 'Older messages' }).click()
    await row(page, 'Messages', 'payment 20').waitFor()
    assert.deepEqual(await values(), Array.from({ length: 50 }, (_, i) => `payment ${69 - i}`))

    await page.getByLabel('Partition', { exact: true }).selectOption('')
    await search('nt 7')
    await row(page, 'Messages', /payment 7 /).waitFor()
    assert.equal((await values()).length, 11)
    await search('öß')
    await row(page, 'Messages', 'Größe').waitFor()
    await search('B') // its digits 42 stand in "t " as 74 20
    await page.getByText('No message matches.').waitFor()
    await search('onerror')
    await row(page, 'Messages', 'onerror').getByRole('link').click()
    assert.equal(await page.locator('pre').innerText(), script)
    await look(page, 'message')
    await close()
  })

  test('a topic with more partitions than one statement reads', async () => {
    await apps.createTopic('wide', 120)
    for (const partition of [99, 119]) await apps.produce(`wide?partition=${partition}`, `in ${partition}`)
    const { page, close } = await open(browser, url, '/topics?topic=wide&text=in')
    await row(page, 'Messages', 'in 99').waitFor()
    await page.getByLabel('Partition', { exact: true }).selectOption('119')
    await row(page, 'Messages', 'in 119').waitFor()
    await close()
  })

  test('a query', async () => {
    const { page, close } = await open(browser, url, '/keys')
    const asked = []
    page.on('request', (request) => asked.push(request.postData() ?? ''))
    await page.goto(`${url}/query?sql=${encodeURIComponent("SELECT * FROM topics.messages WHERE topic = 'orders'")}`)
    await page.getByLabel('Statement').waitFor()
    assert.ok(!asked.some((body) => body.includes('topics.messages')), 'a link has run its statement')
    await page.getByRole('button', { name: 'Run' }).click()
    await page.getByText('5 rows, in').waitFor()
    await look(page, 'query')
    const { rows } = await client(url).rpc('sql_query', `EXPLAIN SELECT * FROM topics.messages WHERE topic = 'orders' AND partition = 0 AND "offset" >= 3`)
    assert.match(rows.join(), /topic =,partition =,offset >=/, 'the newest messages must not need a scan')
    for (const [sql, refusal] of [
      ['DELETE FROM kv.current', /only reads/],
      ['SELECT * FROM counter.counters', 'This node does not show the data of counter.'],
      ['SELECT * FROM notary.leaves', 'This network does not have the application notary.'],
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

  test('an absent or stopped application has a sentence and the next step', async () => {
    for (const [node, path, name, sentence] of [
      [0, '/postgres', 'absent', /does not have the application postgres\..*--apps \+postgres/],
      [0, '/clients', 'open', /it is open, and has no named clients\..*--apps \+access/],
      [0, '/blocks', 'no-chain', 'This network has no chain.'],
      [0, '/backup', 'no-backup', /set backup\.url/],
      [1, '/znodes', 'stopped', /zookeeper does not run on this node\..*ledgerd log status/],
    ]) {
      const { page, close } = await open(browser, nodes[node].http, path)
      await page.getByText(sentence).waitFor()
      assert.doesNotMatch(await page.locator('main').innerText(), /relation|does not exist/)
      await look(page, name)
      await close()
    }
  })

  test('no page asks for the chain', async () => {
    const { page, close } = await open(browser, url, '/traffic')
    const asked = []
    page.on('request', (request) => asked.push(...(request.postData()?.match(/"(eth|ledger|txpool)_\w+/g) ?? [])))
    for (const path of ['/', '/log', '/blocks']) {
      await page.goto(url + path)
      await settled(page)
    }
    assert.deepEqual(asked, [])
    await close()
  })

  test('the traffic of each protocol', async () => {
    await assert.rejects(apps.put('', 'a key must not be empty'))
    const { page, close } = await open(browser, url, '/traffic?span=3600')
    await row(page, 'Protocols', /^etcd, JSON [\d.]+ \d\d+ 1 0 [\d.]+ m?s [\d.]+ m?s$/).waitFor()
    for (const protocol of ['JSON-RPC', 'ZooKeeper', 'Kafka', 'HTTP']) await row(page, 'Protocols', new RegExp(`^${protocol} [\\d.]+ [1-9]`)).waitFor()
    await page.getByRole('link', { name: 'etcd, JSON' }).click()
    await page.getByRole('img', { name: 'etcd, JSON: Requests a second' }).locator('canvas').waitFor()
    await look(page, 'traffic')
    await close()
  })

  test('a page of another origin gets no data', async () => {
    const ask = async (site, method, ...params) => {
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
      return (await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json', 'sec-fetch-site': site }, body })).json()
    }
    assert.deepEqual((await ask('same-origin', 'sql_query', 'SELECT 1')).result.rows, [['1']])
    for (const call of [['sql_query', 'SELECT 1'], ['sql_activity', 'postgres'], ['log_traffic', 60], ['log_audit', { app: 'kv' }], ['access_clients']]) {
      assert.equal((await ask('cross-site', ...call)).error.code, 4100, call[0])
    }
  })

  test('the log counts up to its tail, and folds ticks', async () => {
    const { page, close } = await open(browser, url, '/log')
    for (const seconds of [2, 3, 4, 5, 6]) await apps.lease(seconds)
    await page.getByText(/^\d+ ticks of the clock, from entry/).first().waitFor()
    const tail = Number(await client(url).rpc('log_tail'))
    await page.waitForFunction((least) => parseInt(/[\d,]+(?= entries so far)/.exec(document.body.innerText)[0].replace(',', '')) >= least, tail - 1)
    await look(page, 'log')
    await page.setViewportSize({ width: 375, height: 720 })
    await page.getByRole('row', { name: /^[\d,]+ kv / }).first().waitFor()
    await close()
  })

  test('every page says that there is no quorum', async () => {
    await nodes.pop().stop()
    const { page, close } = await open(browser, url, '/')
    await page.getByRole('heading', { name: 'This node has no quorum, so writes fail. No member is in step.' }).waitFor()
    await page.getByText(/missing: node1/).waitFor()
    await look(page, 'no-quorum')
    await page.setViewportSize({ width: 375, height: 720 })
    assert.equal(await page.getByRole('region', { name: 'Table of members' }).evaluate((sheet) => sheet.scrollWidth - sheet.clientWidth), 0)
    await page.getByRole('link', { name: 'Data' }).click()
    await page.getByRole('status').getByText('This node has no quorum.').waitFor()
    await page.getByRole('link', { name: '/pods/00' }).waitFor()
    await look(page, 'no-quorum-keys')
    await close()
  })
})
