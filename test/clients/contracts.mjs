// Compiles, deploys and calls the contracts of the indexer's test and benchmark.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createClient, encodeFunctionData, http, publicActions } from 'viem'
import { sendTransaction } from 'viem/actions'
import { accounts } from './node.mjs'

const require = createRequire(import.meta.url)

/** Returns the {abi, bytecode} in a file of an npm package. */
export const artifactOf = (file) => require(file)

/** Returns the {abi, bytecode} of each contract in a source, which may import from npm packages. */
export function compile(source) {
  const settings = { outputSelection: { 'main.sol': { '*': ['abi', 'evm.bytecode.object'] } } }
  const input = JSON.stringify({ language: 'Solidity', sources: { 'main.sol': { content: source } }, settings })
  const output = JSON.parse(require('solc').compile(input, { import: (file) => ({ contents: readFileSync(require.resolve(file), 'utf8') }) }))
  assert.deepEqual((output.errors ?? []).filter((e) => e.severity === 'error').map((e) => e.formattedMessage), [])
  const contracts = Object.entries(output.contracts['main.sol'])
  return Object.fromEntries(contracts.map(([name, { abi, evm }]) => [name, { abi, bytecode: `0x${evm.bytecode.object}` }]))
}

/**
 * Returns {client, deploy, at} for a development node, which signs for its first account. A contract is
 * {address, encode, send}, and send returns the receipt of a successful transaction.
 */
export function connect(url) {
  const client = createClient({ transport: http(url, { timeout: 60_000 }), pollingInterval: 10 }).extend(publicActions)
  async function transact(to, data) {
    const hash = await sendTransaction(client, { account: accounts[0].address, chain: null, to, data, gas: 100_000_000n })
    const receipt = await client.waitForTransactionReceipt({ hash })
    assert.equal(receipt.status, 'success')
    return receipt
  }
  function at(address, abi) {
    const encode = (functionName, ...args) => encodeFunctionData({ abi, functionName, args })
    return { address, encode, send: (...call) => transact(address, encode(...call)) }
  }
  return { client, at, deploy: async ({ abi, bytecode }) => at((await transact(undefined, bytecode)).contractAddress, abi) }
}
