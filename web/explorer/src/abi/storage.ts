import { hexToBigInt, keccak256, numberToHex } from 'viem'
import type { Hex } from '../node/forms.ts'

interface Variable {
  label: string
  offset: number
  slot: string
  type: string
}

interface Type {
  encoding: 'inplace' | 'mapping' | 'dynamic_array' | 'bytes'
  label: string
  numberOfBytes: string
  key?: string
  value?: string
  base?: string
  members?: Variable[]
}

/** The compiler's description of the storage of a contract. */
export interface StorageLayout {
  storage: Variable[]
  types: Record<string, Type> | null
}

/** A variable, or a part of one, that lies in a slot: its name, type and place in the slot. */
export interface Place {
  /** Text and mapping keys: balances, [0x7099…], .amount */
  path: (string | { key: Hex; type: string })[]
  type: string
  offset: number
  bytes: number
}

/** No variable is longer: two hashes that are closer together do not occur by chance. */
const maxDistance = 1n << 64n

class Namer {
  #types: Record<string, Type>
  /** What was hashed, by hash: the keys of mappings. */
  #preimages: Map<bigint, Hex>

  constructor(types: Record<string, Type>, preimages: Record<Hex, Hex>) {
    this.#types = types
    this.#preimages = new Map(Object.entries(preimages).map(([hash, preimage]) => [BigInt(hash), preimage as Hex]))
  }

  /** The parts of a variable at base that lie in slot. */
  find(path: Place['path'], typeName: string, base: bigint, offset: number, slot: bigint): Place[] {
    const type = this.#types[typeName]
    if (type === undefined) return []
    const here = base === slot ? [{ path, type: type.label, offset, bytes: Number(type.numberOfBytes) }] : []
    switch (type.encoding) {
      case 'mapping':
        return this.#inMapping(path, type, base, slot)
      case 'dynamic_array': {
        const first = hexToBigInt(keccak256(numberToHex(base, { size: 32 })))
        if (here.length > 0) return [{ path: [...path, '.length'], type: 'uint256', offset: 0, bytes: 32 }]
        return slot >= first && slot - first < maxDistance ? this.#element(path, type, first, slot) : []
      }
      case 'bytes':
        return here
      default:
        if (type.members) return this.#inStruct(path, type.members, base, slot)
        if (type.base && slot >= base && slot < base + BigInt(Math.ceil(Number(type.numberOfBytes) / 32))) return this.#element(path, type, base, slot)
        return here
    }
  }

  #inStruct(path: Place['path'], members: Variable[], base: bigint, slot: bigint): Place[] {
    return members.flatMap((m) => this.find([...path, `.${m.label}`], m.type, base + BigInt(m.slot), m.offset, slot))
  }

  #element(path: Place['path'], type: Type, first: bigint, slot: bigint): Place[] {
    const element = this.#types[type.base ?? '']
    if (element === undefined) return []
    const bytes = Number(element.numberOfBytes)
    if (bytes <= 16) {
      const perSlot = Math.floor(32 / bytes)
      const index = (slot - first) * BigInt(perSlot)
      return Array.from({ length: perSlot }, (_, i) => ({ path: [...path, `[${index + BigInt(i)}]`], type: element.label, offset: i * bytes, bytes }))
    }
    const slots = BigInt(Math.ceil(bytes / 32))
    const index = (slot - first) / slots
    return this.find([...path, `[${index}]`], type.base ?? '', first + index * slots, 0, slot)
  }

  /** An entry of a mapping lies at the hash of its key and the mapping's slot; a struct continues after it. */
  #inMapping(path: Place['path'], type: Type, base: bigint, slot: bigint): Place[] {
    const mapping = numberToHex(base, { size: 32 }).slice(2)
    for (const [hash, preimage] of this.#preimages) {
      if (preimage.length < 66 || !preimage.endsWith(mapping)) continue
      const found = this.find(
        [...path, { key: preimage.slice(0, -64) as Hex, type: this.#types[type.key ?? '']?.label ?? '' }],
        type.value ?? '',
        hash,
        0,
        slot,
      )
      if (found.length > 0) return found
    }
    return []
  }
}

/** The variables of a contract that lie in a slot; none if the layout does not explain it. */
export function placesIn(layout: StorageLayout, preimages: Record<Hex, Hex>, slot: Hex): Place[] {
  const namer = new Namer(layout.types ?? {}, preimages)
  return layout.storage.flatMap((v) => namer.find([v.label], v.type, BigInt(v.slot), v.offset, BigInt(slot)))
}

/** The bytes of a slot that belong to a variable. */
export function valueAt(place: Place, word: Hex): Hex {
  const digits = word.slice(2).padStart(64, '0')
  const end = 64 - 2 * place.offset
  return `0x${digits.slice(Math.max(0, end - 2 * place.bytes), end)}`
}
