// The page of the log in a child and in its parent. Neither has a chain.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { promisify } from 'node:util'
import { binary, freePorts, startHome } from '../../../test/clients/ledgerd.mjs'
import { audit, launch, missing, open, row } from './browser.mjs'
import { client, rightToLeft, script } from './chain.mjs'

describe('the console of a child and its parent', { skip: missing }, () => {
  let folder, browser, parent, child, relay
  /** The relay between the two networks is "whole", "cut", or "fragile": the next commit cuts it. */
  let link = 'whole'
  const idOf = async (node) => (await client(node.http).rpc('log_status')).network.slice(2)
  const put = { success: [{ requestPut: { key: btoa('order'), value: btoa('1') } }] }
  const commit = () => client(child.http).rpc('log_commit', { kv: put, parent: { kv: put } })

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
    const [base, program] = [await freePorts(21), binary(folder)]
    const ledgerd = (...args) => promisify(execFile)(program, args.map(String))
    const start = async (name, port, apps) => {
      await ledgerd('testnet', 'init', '--dir', join(folder, name), '--nodes', 1, '--engine', 'raft', '--base-port', port, '--chain=false', '--apps', apps)
      return startHome(join(folder, name, 'node0'))
    }
    parent = await start('parent', base, 'atomic,children,kv')
    relay = createServer(async (request, response) => {
      try {
        const body = await text(request)
        if (link === 'fragile' && body.includes('log_commit')) link = 'cut'
        if (link === 'cut') return response.destroy()
        response.end(await (await fetch(parent.http, { method: 'POST', headers: { 'content-type': 'application/json' }, body })).text())
      } catch {
        response.destroy() // a node has stopped
      }
    }).listen(base + 20, '127.0.0.1')
    process.env.LEDGERD_PARENT_URLS = `http://127.0.0.1:${base + 20}`
    child = await start('child', base + 10, 'atomic,kv,parent')
    await ledgerd('log', 'reconfigure', '--app-param', `parent.network=${await idOf(parent)}`, '--key', join(folder, 'child/admin.key'), '--rpc', child.http)
    browser = await launch()
  })

  after(async () => {
    await browser?.close()
    relay?.close()
    await Promise.all([child?.stop(), parent?.stop()])
    if (folder) rmSync(folder, { recursive: true, force: true })
  })

  /** Checks a section in a wide and in a narrow window. */
  async function look(section, name) {
    const page = section.page()
    for (const [colorScheme, width] of Object.entries({ dark: 390, light: 1440 })) {
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize({ width, height: 900 })
      await audit(page, name)
    }
    assert.equal(await section.locator('img, script').count(), 0)
  }

  /** Gives the page this reply to a method from now on. */
  const fake = (page, method, reply) =>
    page.route(new URL('/', page.url()).href, (route) => (route.request().postData()?.includes(method) ? route.fulfill({ json: [{ id: 0, ...reply }] }) : route.continue()))

  test('the child shows its parent, and a commit while it is open', async () => {
    const { page, close } = await open(browser, child.http, '/log')
    const section = page.getByRole('region', { name: 'Parent network' })
    for (const fact of [await idOf(parent), process.env.LEDGERD_PARENT_URLS, 'node0/']) await section.getByText(fact).waitFor()
    assert.equal(await page.getByText('Child networks').count(), 0)
    await commit()

    link = 'fragile'
    const aborted = assert.rejects(commit())
    await section.getByRole('row', { name: /no outcome: the parent network is not available/ }).waitFor()
    await look(section, 'open')
    await section.getByRole('row', { name: /s ago children\+kv/ }).getByRole('link').click()
    await page.locator('tr[aria-current]').getByText('undecided').waitFor()
    const overview = await open(browser, child.http, '/')
    const warning = row(overview.page, 'Applications', /on this node: the parent network \w+ is not available/)
    await warning.waitFor()
    // After ten seconds, the wait counts as a problem of both participants. The reason must stay.
    await row(overview.page, 'Applications', /waits for parent: the parent network \w+ is not available/).waitFor()
    assert.ok(await warning.isVisible())
    await look(warning, 'no-parent')
    await overview.close()
    link = 'whole'
    await section.getByText('no commit waits for its outcome').waitFor()
    await aborted
    await close()
  })

  test('a forgotten commit, and a failed call, have their next steps', async () => {
    const { page, close } = await open(browser, child.http, '/log')
    const section = page.getByRole('region', { name: 'Parent network' })
    const hostile = `${script}${rightToLeft}${'x'.repeat(300)}`
    const waiting = { lsn: 1200, index: 0, apps: hostile, transaction: 'ab'.repeat(32), since: new Date(), forgotten: false, reason: hostile }
    const commits = [waiting, { ...waiting, lsn: 1234, apps: 'children+ledger', forgotten: true, reason: 'the outcome is forgotten' }]
    await fake(page, 'parent_status', { result: { network: await idOf(parent), url: hostile, sender: hostile, open: commits } })
    await section.getByText('--app-param parent.skip=1234').waitFor()
    await section.getByRole('row', { name: /^1,234 .* forgotten transaction 0xabab…abab/ }).waitFor()
    assert.ok(!(await section.innerText()).includes(rightToLeft))
    await look(section, 'forgotten')
    for (const [error, sentence] of [
      [{ code: 4100 }, "only a browser on the node's machine"],
      [{ code: -32000, data: { class: 'stopped' } }, 'The application parent does not run on this node.'],
    ]) {
      await fake(page, 'parent_status', { error: { message: 'refused', ...error } })
      await section.getByText(sentence).waitFor()
    }
    await close()
  })

  test('the parent lists its children, up to a bound', async () => {
    const { page, close } = await open(browser, parent.http, '/log')
    const section = page.getByRole('region', { name: 'Child networks' })
    await section.getByText(await idOf(child)).waitFor()
    await section.getByRole('row', { name: /^node0\/\S* 1 \d+ B .* ago$/ }).waitFor()
    assert.equal(await page.getByText('Parent network').count(), 0)
    await look(section, 'children')
    const account = (_, i) => ({ child: String(i >> 1).padStart(64, 'c'), sender: `node${i}/${script}`, commits: 1e6, bytes: 1e9, last: 2 ** 63 })
    await fake(page, 'children_getAccounts', { result: Array.from({ length: 1000 }, account) })
    await section.getByText('These are the first 20 senders.').waitFor()
    assert.equal(await section.locator('time').count(), 20)
    await look(section, 'many')
    await close()
  })

  test('the notice about the parent does not hide what ends a wait', async () => {
    link = 'fragile'
    const failed = assert.rejects(commit())
    while (link !== 'cut') await setTimeout(50)
    await child.stop()
    await failed
    child = await startHome(join(folder, 'child/node0'), '--without', 'kv')
    const { page, close } = await open(browser, child.http, '/')
    for (const reason of [/on this node: the parent network/, /waits for kv: this node was started with --without kv/]) await row(page, 'Applications', reason).waitFor()
    await close()
  })
})
