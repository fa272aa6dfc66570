// Prints the kind of a node's first block event.
import { createRequire } from 'node:module'
import { follow } from '@ledgerd/feed'

const WebSocket = createRequire(`${process.env.CLONE}/web/feed/`)('ws')
for await (const event of follow(process.argv[2], { filters: [{ kind: 'block' }], start: 'earliest', WebSocket })) {
  console.log(event.kind)
  break
}
