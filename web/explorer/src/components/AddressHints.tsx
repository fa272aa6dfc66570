import { getAddress } from 'viem'
import { visible } from '../format/text.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { nameOf } from '../node/names.ts'
import { rpc } from '../node/rpc.ts'

/** Suggests the accounts of this node to fields for addresses. */
export function AddressHints() {
  const accounts = useAnswer('accounts', () => rpc<Hex[]>('eth_accounts').catch(() => []))
  return (
    <datalist id="accounts">
      {accounts.value?.map((address, i) => (
        <option key={address} value={getAddress(address)}>
          {visible(nameOf(address)?.label ?? '') || `Account ${i} of this node`}
        </option>
      ))}
    </datalist>
  )
}
