// Indexes the transfers of a token with Subsquid, from block 0 up to a block, and prints them as lines of JSON. Subsquid checks
// that each block has the hash that its child names, and the logs that its bloom filter shows.
//
//   node index.mjs URL TOKEN BLOCK
import { EvmBatchProcessor } from '@subsquid/evm-processor'

const [url, token, last] = process.argv.slice(2)
const database = {
  connect: async () => ({ height: -1, hash: '0x' }),
  transact: (_, use) => use(),
}

new EvmBatchProcessor()
  .setRpcEndpoint(url)
  .setFinalityConfirmation(0)
  .setBlockRange({ from: 0, to: Number(last) })
  .includeAllBlocks()
  .setFields({ log: { transactionHash: true }, transaction: { status: true } })
  .addLog({ address: [token.toLowerCase()], transaction: true })
  .run(database, async ({ blocks }) => {
    for (const { header, logs } of blocks) {
      for (const log of logs) console.log(JSON.stringify({ blockHash: header.hash, txHash: log.transactionHash }))
    }
  })
