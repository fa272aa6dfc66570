import { parseAbiItem, toEventSelector, toFunctionSelector, toFunctionSignature } from 'viem'
import type { Hex } from '../node/forms.ts'
import { InputError } from './input.ts'

/**
 * The signature as it is hashed, of what a person has typed: names of parameters, spaces and short types are allowed. Throws an InputError if it
 * does not have the selector or topic.
 */
export function canonicalSignature(text: string, id: Hex): string {
  const declaration = text.trim().replace(/^(function|event|error)\s+/, '')
  let signature: string
  try {
    signature = toFunctionSignature(parseAbiItem(`function ${declaration}`) as never)
  } catch {
    throw new InputError('That is not a signature, such as pay(address,uint256).')
  }
  const found = id.length === 66 ? toEventSelector(signature) : toFunctionSelector(signature)
  if (found !== id) throw new InputError(`That is ${found.slice(0, 10)}, not ${id.slice(0, 10)}.`)
  return signature
}
