// Chromium, driven by playwright-core. It must find nothing to complain about.
//
// CHROMIUM     the browser; by default, chromium or google-chrome on PATH
// LEDGERD_BIN  the node; by default, it is built from the tree
// LEDGERD_SHOTS  a folder for a picture of each page that a test audits

import assert from 'node:assert/strict'
import { accessSync, constants, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { delimiter, join } from 'node:path'
import { chromium } from 'playwright-core'

const names = ['chromium', 'chromium-browser', 'google-chrome']

function onPath() {
  for (const folder of (process.env.PATH ?? '').split(delimiter)) {
    for (const name of names) {
      try {
        accessSync(join(folder, name), constants.X_OK)
        return join(folder, name)
      } catch {
        // not this one
      }
    }
  }
  return undefined
}

export const executable = process.env.CHROMIUM ?? onPath()

/** Why the tests of this folder cannot run; false if they can. */
export const missing = executable === undefined && 'missing: chromium; CHROMIUM can name another browser'

// Without these, Chromium calls its maker at every start.
const quiet = [
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--disable-quic',
  '--no-first-run',
  '--disable-gpu',
  '--font-render-hinting=none',
]

export const launch = () => chromium.launch({ executablePath: executable, args: quiet })

const contexts = new WeakMap()

/** The context of a browser for these options. Its pages share a cache, as those of a reader do. */
function contextOf(browser, options) {
  const all = contexts.get(browser) ?? new Map()
  contexts.set(browser, all)
  const key = JSON.stringify(options)
  if (!all.has(key)) all.set(key, browser.newContext(options))
  return all.get(key)
}

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

/** Opens a page of a node and keeps what went wrong on it. Errors that a test provokes are in allowed. */
export async function open(browser, base, path, { allowed = [], ...options } = {}) {
  const context = await contextOf(browser, { viewport: { width: 1440, height: 900 }, ...options })
  const page = await context.newPage()
  const problems = []
  const complain = (text) => {
    if (!allowed.some((pattern) => pattern.test(text))) problems.push(text)
  }
  page.on('console', (message) => {
    if (message.type() === 'error' || message.type() === 'warning') complain(`console: ${message.text()}`)
  })
  page.on('pageerror', (error) => complain(`uncaught: ${error.stack}`))
  page.on('request', (request) => {
    const { origin, protocol } = new URL(request.url())
    if (origin !== new URL(base).origin && protocol !== 'data:' && protocol !== 'blob:') complain(`request to ${request.url()}`)
  })
  page.on('dialog', async (dialog) => {
    complain(`dialog: ${dialog.message()}`)
    await dialog.dismiss()
  })
  await page.goto(base + path)
  /** Ends the page, and demands that nothing went wrong on it. */
  const close = async () => {
    await page.close()
    assert.deepEqual(problems, [], path)
  }
  return { page, close }
}

/** Waits until nothing is loading any more. */
export async function settled(page) {
  await page.locator('main h1').first().waitFor()
  await page.waitForFunction(() => document.querySelector('[aria-busy=true]') === null)
  await page.evaluate(() => document.fonts.ready)
}

let audits = 0

/** Demands that a page fits its window and that axe has no complaint. */
export async function audit(page, name) {
  const { scrolls, width, dark } = await page.evaluate(() => ({
    scrolls: document.documentElement.scrollWidth,
    width: innerWidth,
    dark: matchMedia('(prefers-color-scheme: dark)').matches,
  }))
  const what = `${name}, ${dark ? 'dark' : 'light'} ${width}`
  if (process.env.LEDGERD_SHOTS) await page.screenshot({ path: join(process.env.LEDGERD_SHOTS, `${what.replaceAll(/\W+/g, '-')}.png`), fullPage: true })
  assert.ok(scrolls <= width, `${what}: ${scrolls} pixels in a window of ${width}`)
  if (audits++ % 3 !== 0 && !process.env.LEDGERD_SCALE) return // axe takes most of a page's time
  // The policy of the page forbids inline scripts; playwright evaluates past it.
  await page.evaluate(axe)
  const violations = await page.evaluate(async () =>
    (await globalThis.axe.run(document, { resultTypes: ['violations'] })).violations.map(
      (v) =>
        `${v.id}: ${v.nodes
          .map((n) => `${n.html.slice(0, 160)} ${n.any[0]?.message ?? n.all[0]?.message ?? ''}`)
          .slice(0, 3)
          .join(' | ')}`,
    ),
  )
  assert.deepEqual(violations, [], what)
}

let looks = 0

/** Checks the page as it is, in the themes and widths in turn. */
export async function look(page, name) {
  await settled(page)
  const variants = ['light 1440', 'dark 390', 'dark 1440', 'light 390']
  for (const variant of process.env.LEDGERD_SCALE || process.env.LEDGERD_SHOTS ? variants : [variants[looks++ % variants.length]]) {
    const [colorScheme, width] = variant.split(' ')
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width: Number(width), height: 720 })
    await audit(page, name)
  }
  await page.setViewportSize({ width: 1440, height: 900 })
  assert.equal(await page.locator('main img, main script').count(), 0)
}

/** The rows of a table that have a text. */
export const row = (page, table, text) => page.getByRole('table', { name: table }).getByRole('row', { name: text })
