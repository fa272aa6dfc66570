// Prints the creation code of Votes.sol for the rules of 2019. It uses the compiler in contracts/.
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

const solc = createRequire(new URL('../../../contracts/', import.meta.url))('solc')
const sources = { 'Votes.sol': { content: readFileSync(new URL('Votes.sol', import.meta.url), 'utf8') } }
const settings = { evmVersion: 'constantinople', metadata: { appendCBOR: false }, optimizer: { enabled: true }, outputSelection: { '*': { '*': ['evm.bytecode.object'] } } }
console.log(JSON.parse(solc.compile(JSON.stringify({ language: 'Solidity', sources, settings }))).contracts['Votes.sol'].Votes.evm.bytecode.object)
