// node governor.mjs URL KEY BLOCKS
//
// A holder proposes, votes, makes blocks as fast as it can until the voting period of BLOCKS is over, and executes.
// The program prints the milliseconds that this has taken.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import solc from 'solc'
import { createWalletClient, getContract, http, keccak256, publicActions } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { localhost } from 'viem/chains'

const [url, key, blocks] = process.argv.slice(2)
const content = `// SPDX-License-Identifier: MIT
pragma solidity ^0.8.27;
import "@openzeppelin/contracts/governance/extensions/GovernorCountingSimple.sol";
import "@openzeppelin/contracts/governance/extensions/GovernorVotes.sol";
import "@openzeppelin/contracts/token/ERC20/extensions/ERC20Votes.sol";
import "@openzeppelin/contracts/utils/cryptography/EIP712.sol";
contract Shares is ERC20Votes {
    constructor() ERC20("Shares", "S") EIP712("Shares", "1") { _mint(address(1), 75); _mint(msg.sender, 25); _delegate(msg.sender, msg.sender); }
}
contract Board is GovernorCountingSimple, GovernorVotes {
    constructor(IVotes shares) Governor("Board") GovernorVotes(shares) {}
    function votingDelay() public pure override returns (uint256) { return 0; }
    function votingPeriod() public pure override returns (uint256) { return ${blocks}; }
    function quorum(uint256) public pure override returns (uint256) { return 4; }
}`
const settings = { optimizer: { enabled: true }, outputSelection: { Board: { '*': ['abi', 'evm.bytecode.object'] } } }
const read = (path) => ({ contents: readFileSync(new URL(`node_modules/${path}`, import.meta.url), 'utf8') })
const compiled = JSON.parse(solc.compile(JSON.stringify({ language: 'Solidity', sources: { Board: { content } }, settings }), { import: read }))
assert.ok(compiled.contracts, JSON.stringify(compiled.errors))

const account = privateKeyToAccount(key)
const client = createWalletClient({ account, chain: localhost, transport: http(url), pollingInterval: 100 }).extend(publicActions)
async function mined(sent) {
  const receipt = await client.waitForTransactionReceipt({ hash: await sent })
  assert.equal(receipt.status, 'success')
  return receipt
}
async function deploy(name, ...args) {
  const { abi, evm } = compiled.contracts.Board[name]
  const { contractAddress } = await mined(client.deployContract({ abi, bytecode: `0x${evm.bytecode.object}`, args }))
  return getContract({ address: contractAddress, abi, client })
}

const board = await deploy('Board', (await deploy('Shares')).address)
const actions = [[account.address], [0n], ['0x']]
const id = await board.read.hashProposal([...actions, keccak256('0x')])
const begun = Date.now()
await mined(board.write.propose([...actions, '']))
await mined(board.write.castVote([id, 1]))
const active = 1
while ((await board.read.state([id])) === active) await client.sendTransaction({ to: account.address, gas: 21_000n })
await mined(board.write.execute([...actions, keccak256('0x')]))
console.log(Date.now() - begun)
