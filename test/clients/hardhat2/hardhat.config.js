// hardhat2.test.mjs runs this and sets the node's URL and the project's folder in the environment. It uses
// the compiler of the lock file, because Hardhat would download one.

const { subtask } = require('hardhat/config')
const { TASK_COMPILE_SOLIDITY_GET_SOLC_BUILD } = require('hardhat/builtin-tasks/task-names')

require('@nomicfoundation/hardhat-chai-matchers')
require('@openzeppelin/hardhat-upgrades')

const version = '0.8.39'

subtask(TASK_COMPILE_SOLIDITY_GET_SOLC_BUILD, async () => ({
  compilerPath: require.resolve('solc/soljson.js'),
  isSolcJs: true,
  version,
  longVersion: version,
}))

module.exports = {
  solidity: { version, settings: { evmVersion: 'cancun' } },
  paths: { root: process.env.LEDGERD_TEST_OUT },
  networks: { localhost: { url: process.env.LEDGERD_URL ?? 'http://127.0.0.1:8545' } },
}
