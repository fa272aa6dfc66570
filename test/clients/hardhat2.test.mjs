// Test suites for Hardhat Network, run on ledgerd: the test of Hardhat's sample project as its package has
// it, and tests with the network helpers and OpenZeppelin's upgrades plugin.

import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { longOnly, startNode } from './node.mjs'

const project = join(import.meta.dirname, 'hardhat2')
const modules = join(project, 'node_modules')

// Hardhat 2 needs 390 MB of packages. hardhat.test.mjs has a sample of the helpers.
describe('Hardhat 2', { skip: longOnly }, () => {
  let node, dir

  before(async () => {
    node = await startNode('--base-fee', '1000000000') // the default of dev
    dir = mkdtempSync(join(tmpdir(), 'ledgerd-hardhat2-'))
    symlinkSync(modules, join(dir, 'node_modules'))
    for (const from of [join(modules, 'hardhat/sample-projects/javascript'), project]) {
      for (const folder of ['contracts', 'test']) cpSync(join(from, folder), join(dir, folder), { recursive: true })
    }
  })

  after(async () => {
    await node?.stop()
    rmSync(dir, { recursive: true, force: true })
  })

  for (const suite of ['Lock', 'helpers', 'upgrades']) {
    test(suite, async () => {
      const env = { ...process.env, LEDGERD_URL: node.http, LEDGERD_TEST_OUT: dir, HARDHAT_DISABLE_TELEMETRY_PROMPT: 'true', HOME: dir, NO_COLOR: '1' }
      const args = [join(modules, 'hardhat/internal/cli/bootstrap.js'), 'test', join(dir, 'test', `${suite}.js`), '--network', 'ledgerd']
      try {
        await promisify(execFile)(process.execPath, args, { cwd: project, env, timeout: 150_000 })
      } catch (err) {
        throw new Error(`${err.message}\n${err.stdout}`)
      }
    })
  }
})
