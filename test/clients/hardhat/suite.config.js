// The project with the plugins of a test suite. Its network localhost has Hardhat's defaults, except for the port.

import hardhatEthers from '@nomicfoundation/hardhat-ethers'
import chaiMatchers from '@nomicfoundation/hardhat-ethers-chai-matchers'
import hardhatMocha from '@nomicfoundation/hardhat-mocha'
import hardhatNetworkHelpers from '@nomicfoundation/hardhat-network-helpers'
import hardhatViem from '@nomicfoundation/hardhat-viem'
import viemAssertions from '@nomicfoundation/hardhat-viem-assertions'
import base from './hardhat.config.js'

export default {
  plugins: [hardhatEthers, chaiMatchers, hardhatMocha, hardhatNetworkHelpers, hardhatViem, viemAssertions],
  solidity: base.solidity,
  paths: base.paths,
  networks: { localhost: { type: 'http', url: process.env.LEDGERD_URL } },
  test: { mocha: { timeout: 0 } },
}
