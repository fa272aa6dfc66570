import { createConfig } from 'ponder'
import { parseAbi } from 'viem'

export default createConfig({
  // Ponder sends each URL 20 requests a second at first, raises this limit slowly, and has no setting for it.
  // The node needs no limit, so its URL is listed many times.
  // Each block is final. With a reorgWindow, Ponder would index the newest blocks one by one, after its backfill.
  chains: { ledgerd: { id: 1337, rpc: Array(100).fill(process.env.LEDGERD_URL), reorgWindow: 0 } },
  contracts: {
    Shop: {
      chain: 'ledgerd',
      abi: parseAbi(['event Paid(address indexed customer, uint256 invoice, uint256 amount)']),
      address: process.env.SHOP as `0x${string}`,
      startBlock: 0,
    },
  },
})
