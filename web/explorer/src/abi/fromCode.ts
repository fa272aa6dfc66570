import { type Abi, toFunctionSelector } from 'viem'
import type { Hex } from '../node/forms.ts'
import { standards } from './standards.ts'

const push4 = 0x63
const push1 = 0x60
const push32 = 0x7f

/** The four-byte constants of a contract's code. Its function selectors are among them. */
function selectorsIn(code: Hex): Set<string> {
  const found = new Set<string>()
  for (let i = 2; i < code.length; i += 2) {
    const op = parseInt(code.slice(i, i + 2), 16)
    if (op === push4) found.add(`0x${code.slice(i + 2, i + 10)}`)
    if (op >= push1 && op <= push32) i += 2 * (op - push1 + 1)
  }
  return found
}

/** The standard functions that an unnamed contract has. */
export function standardFunctions(code: Hex): Abi {
  const selectors = selectorsIn(code)
  return (standards as Abi).filter((item) => item.type === 'function' && selectors.has(toFunctionSelector(item)))
}
