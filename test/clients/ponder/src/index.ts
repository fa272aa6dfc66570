import { ponder } from 'ponder:registry'
import { paid } from 'ponder:schema'

ponder.on('Shop:Paid', async ({ event, context }) => {
  await context.db.insert(paid).values({
    blockNumber: event.block.number,
    logIndex: event.log.logIndex,
    transactionIndex: event.transaction.transactionIndex,
    transactionHash: event.transaction.hash,
    time: event.block.timestamp,
    address: event.log.address,
    customer: event.args.customer,
    invoice: event.args.invoice,
    amount: event.args.amount,
  })
})
