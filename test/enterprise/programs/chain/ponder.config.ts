import { createConfig } from 'ponder'
import { erc20Abi } from 'viem'

export default createConfig({
  chains: { ledgerd: { id: 1337, rpc: process.env.LEDGERD_URL } },
  contracts: { Token: { chain: 'ledgerd', abi: erc20Abi, address: process.env.TOKEN as `0x${string}` } },
})
