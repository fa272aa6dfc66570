// hardhat.mjs runs this and sets the node's URL and the output folder in the environment. It uses the
// compiler of the lock file, because Hardhat would download one.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import hardhatIgnition from '@nomicfoundation/hardhat-ignition'
import hardhatNetworkHelpers from '@nomicfoundation/hardhat-network-helpers'
import { defineConfig } from 'hardhat/config'

const out = process.env.LEDGERD_TEST_OUT ?? '.'
const confirmations = process.env.LEDGERD_TEST_CONFIRMATIONS

export default defineConfig({
  plugins: [hardhatIgnition, hardhatNetworkHelpers],
  solidity: {
    version: '0.8.39',
    path: createRequire(import.meta.url).resolve('solc/soljson.js'),
    settings: { evmVersion: 'osaka' },
  },
  paths: { artifacts: join(out, 'artifacts'), cache: join(out, 'cache') },
  ignition: confirmations ? { requiredConfirmations: Number(confirmations) } : {},
  networks: {
    ledgerd: {
      type: 'http',
      chainType: 'l1',
      url: process.env.LEDGERD_URL ?? 'http://127.0.0.1:8545',
      accounts: (process.env.LEDGERD_TEST_KEYS ?? '').split(',').filter(Boolean),
    },
  },
})
