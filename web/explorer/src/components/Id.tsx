import { getAddress } from 'viem'
import { shortAddress, visible } from '../format/text.ts'
import { nameOf } from '../node/names.ts'
import { addressURL } from '../url.ts'
import { ChainText } from './ChainText.tsx'
import { Identicon } from './Identicon.tsx'

/** The name of an address in words: what the node's users call it, else what it calls itself. */
export function Called({ address }: { address: string }) {
  const name = nameOf(address)
  if (name?.label) return <bdi>{visible(name.label)}</bdi>
  if (name?.symbol) {
    return (
      <>
        {name.contract && `${visible(name.contract)} `}
        <ChainText text={name.symbol} length={16} />
      </>
    )
  }
  if (name?.contract) return <bdi>{visible(name.contract)}</bdi>
  return <span class="mono">{shortAddress(getAddress(address))}</span>
}

/** An account (round) or a contract (square), with its name if it has one. */
export function Id({ address, contract, plain }: { address: string; contract?: boolean; plain?: boolean }) {
  const isContract = contract ?? nameOf(address)?.isContract ?? false
  const full = getAddress(address)
  return (
    <span class={isContract ? 'id c' : 'id'}>
      <Identicon address={address} />
      {plain ? (
        <span title={full}>
          <Called address={address} />
        </span>
      ) : (
        <a href={addressURL(full)} title={full}>
          <Called address={address} />
        </a>
      )}
    </span>
  )
}
