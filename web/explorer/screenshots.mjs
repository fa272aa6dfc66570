// Draws the pictures of README.md and docs/explorer.md: node screenshots.mjs FOLDER

import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { binary, startNetwork } from '../../test/clients/ledgerd.mjs'
import { applications } from './test/applications.mjs'
import { launch, missing, open, settled } from './test/browser.mjs'
import { Token } from './test/chain.mjs'
import { scene } from './test/scene.mjs'

if (missing) throw new Error(missing)
const folder = process.argv[2]
if (folder === undefined) throw new Error('usage: node screenshots.mjs FOLDER')
mkdirSync(folder, { recursive: true })

const temporary = mkdtempSync(join(tmpdir(), 'ledgerd-screenshots-'))
process.env.LEDGERD_APPS_EXPOSE = '*' // so that the log describes their entries
process.env.LEDGERD_POSTGRES_SETTINGS = 'wal_level=logical'
const network = await startNetwork('--engine', 'raft', '--apps', 'kv,postgres,topics,zookeeper')
const browser = await launch()
const url = network.nodes[0].http

const psql = (sql) => promisify(execFile)('psql', ['-X', `postgres://postgres@127.0.0.1:${Number(new URL(url).port) + 7}/postgres`, '-c', sql])

/** A wallet that shows an account and signs nothing. */
function wallet(account) {
  const provider = { request: async ({ method }) => (method === 'eth_chainId' ? '0x539' : [account]) }
  addEventListener('eip6963:requestProvider', () =>
    dispatchEvent(new CustomEvent('eip6963:announceProvider', { detail: { info: { uuid: 'wallet', name: 'Wallet' }, provider } })),
  )
}

async function draw(name, path, { height = 900, script, ready, ...options } = {}) {
  const { page, close } = await open(browser, url, path, { viewport: { width: 1280, height }, ...options })
  if (script) {
    await page.addInitScript(script, network.accounts[0].address)
    await page.reload()
  }
  await settled(page)
  await ready?.(page)
  await page.waitForTimeout(1500) // names and charts come after the page
  await page.screenshot({ path: join(folder, `${name}.png`) })
  await close()
}

/** Writes keys and messages until the signal. */
async function beside(signal) {
  const apps = applications(Number(new URL(url).port))
  for (let i = 0; !signal.aborted; i++) {
    await apps.put(`/registry/pods/default/web-${i % 40}`, JSON.stringify({ phase: 'Running', generation: i }))
    if (i % 3 === 0) await apps.produce('orders', JSON.stringify({ order: i }))
    await sleep(100)
  }
}

const drawn = new AbortController()
const writing = beside(drawn.signal)
try {
  const { euro, trade, settle } = await scene(network)
  await trade(20)
  await promisify(execFile)(binary(temporary), ['log', 'reconfigure', '--engine', 'comet', '--key', join(network.folder, 'admin.key'), '--rpc', url])
  const trading = trade(40)
  const { transactionHash } = await settle()
  await draw('transaction', `/tx/${transactionHash}`, { height: 1040 })
  await draw('contract', `/address/${euro}?fn=transfer(address,uint256)`, {
    height: 800,
    script: wallet,
    ready: async (page) => {
      await page.getByRole('button', { name: 'Connect Wallet' }).click()
      await page.getByLabel(/^to /).fill(network.accounts[1].address)
      await page.getByLabel(/^(amount|value) /).fill('12,500')
    },
  })
  await trading
  await draw('overview-light', '/', { height: 1100 })
  await draw('overview-dark', '/', { height: 1100, colorScheme: 'dark' })
  await draw('traffic', '/traffic?protocol=etcd-json', { height: 840 })
  await draw('log', '/log', { height: 1000 })
  await psql("SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')")
  await psql(`SELECT chain.index('Euro', address => '${euro}', abi => '${JSON.stringify(Token.abi)}'), chain.follow('Euro')`)
  await psql(`SELECT chain.wait('${transactionHash}')`)
  const report = psql('SELECT pg_sleep(10), count(*) FROM euro.transfer')
  await draw('postgres', '/postgres', { height: 1010, ready: (page) => page.getByText('pg_sleep').waitFor() })
  await report
} finally {
  drawn.abort()
  await writing
  await browser.close()
  await network.stop()
  rmSync(temporary, { recursive: true, force: true })
}
