// Test suites for Hardhat Network, run on ledgerd: the test of Hardhat's sample project as its package has
// it, hardhat-suite.cjs, and tests with the network helpers and OpenZeppelin's upgrades plugin.

import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { shardOnly, startDev } from './node.mjs'

const project = join(import.meta.dirname, 'hardhat2')
const modules = join(project, 'node_modules')

// Hardhat 2 needs 390 MB of packages. hardhat.test.mjs has a sample of the helpers.
describe('Hardhat 2', { skip: shardOnly }, () => {
  let dir

  before(() => {
    dir = mkdtempSync(join(tmpdir(), 'ledgerd-hardhat2-'))
    symlinkSync(modules, join(dir, 'node_modules'))
    for (const from of [join(modules, 'hardhat/sample-projects/javascript'), project]) {
      for (const folder of ['contracts', 'test']) cpSync(join(from, folder), join(dir, folder), { recursive: true })
    }
    cpSync(join(import.meta.dirname, 'hardhat-suite.cjs'), join(dir, 'hardhat-suite.cjs'))
    cpSync(join(import.meta.dirname, 'hardhat/contracts/Vault.sol'), join(dir, 'contracts/Vault.sol'))
  })

  after(() => rmSync(dir, { recursive: true, force: true }))

  async function run(suites, network, url) {
    const env = { ...process.env, LEDGERD_URL: url, LEDGERD_TEST_OUT: dir, HARDHAT_DISABLE_TELEMETRY_PROMPT: 'true', HOME: dir, NO_COLOR: '1' }
    const args = [join(modules, 'hardhat/internal/cli/bootstrap.js'), 'test', ...suites.map((suite) => join(dir, 'test', `${suite}.js`)), '--network', network]
    try {
      await promisify(execFile)(process.execPath, args, { cwd: project, env, timeout: 150_000 })
    } catch (err) {
      throw new Error(`${err.message}\n${err.stdout}`)
    }
  }

  test('on Hardhat Network', () => run(['vault'], 'hardhat'))

  for (const flags of [['--manner', 'hardhat'], []]) {
    test(`on localhost, with dev ${flags.join(' ')}`, async (t) => {
      const node = await startDev(...flags)
      t.after(node.stop)
      await run(['Lock', 'vault', 'upgrades', 'helpers'], 'localhost', node.http)
    })
  }
})
